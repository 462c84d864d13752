"""IAM policies for S3 services that follow AWS' policy language, such as MinIO."""

from collections.abc import Sequence

NAMES_A_VERSION = {"StringLike": {"s3:versionid": "?*"}}


def build_upload_policy(bucket: str, prefix: str) -> dict[str, object]:
    """Return the policy of a key that can only add objects below a prefix."""
    objects = [f"arn:aws:s3:::{bucket}/{prefix}*"]
    statements = [
        {"Effect": "Allow", "Action": ["s3:PutObject"], "Resource": objects},
        {"Effect": "Deny", "Action": ["s3:PutObject"], "Resource": objects, "Condition": NAMES_A_VERSION},
    ]
    return {"Version": "2012-10-17", "Statement": statements}


def build_user_policy(buckets: Sequence[str]) -> dict[str, object]:
    """Return the policy of a key that reads, writes and deletes objects in `buckets`, but cannot destroy versions.

    MinIO needs both Deny statements, and Object Lock on the bucket: see `Buckets`.
    """
    whole, objects = ([f"arn:aws:s3:::{name}{suffix}" for name in buckets] for suffix in ("", "/*"))
    changing = ["s3:GetObject", "s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload"]
    statements = [
        {"Effect": "Allow", "Action": changing, "Resource": objects},
        {"Effect": "Allow", "Action": ["s3:ListBucket", "s3:GetBucketLocation"], "Resource": whole},
        {"Effect": "Deny", "Action": ["s3:DeleteObjectVersion"], "Resource": objects},
        {"Effect": "Deny", "Action": ["s3:PutObject"], "Resource": objects, "Condition": NAMES_A_VERSION},
    ]
    return {"Version": "2012-10-17", "Statement": statements}
