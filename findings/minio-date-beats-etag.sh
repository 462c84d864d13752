#!/bin/sh
# MinIO answers 304 Not Modified for a replaced object, although If-None-Match names the old ETag. If-Modified-Since
# decides, which RFC 9110 (13.1.3) says must then be ignored. Browsers and nginx send both headers, and dates count
# whole seconds. So a cache keeps, for good, an object that was replaced within the second of its upload.
set -eu

work=$(mktemp -d)
server=
trap 'kill -KILL $server 2>/dev/null || true; rm -rf "$work"' EXIT
cd "$work"
HOME=$work CONDA_PKGS_DIRS=$work/packages MAMBA_ROOT_PREFIX=$work/mamba micromamba create --quiet --yes \
    --prefix "$work/conda" --override-channels --channel conda-forge minio-server=2025.01.20.14.49.07 >/dev/null
python3 -m venv python
python/bin/pip install -q --disable-pip-version-check minio==7.2.20
conda/bin/minio --version | head -n 1
HOME=$work MINIO_ROOT_USER=anna MINIO_ROOT_PASSWORD=a-long-one MINIO_BROWSER=off MINIO_UPDATE=off \
    conda/bin/minio server --address 127.0.0.1:21590 drive >log 2>&1 &
server=$!

python/bin/python - <<'END'
import io, sys, time
import urllib3
from minio import Minio

web = urllib3.PoolManager(retries=urllib3.Retry(total=120, backoff_factor=0.2, backoff_max=1, status_forcelist=[503]))
web.request("GET", "http://127.0.0.1:21590/minio/health/cluster")
s3 = Minio("127.0.0.1:21590", "anna", "a-long-one", secure=False)
s3.make_bucket("uploads")
url = s3.presigned_get_object("uploads", "hat")

def put(text):
    s3.put_object("uploads", "hat", io.BytesIO(text), len(text))
    return web.request("GET", url).headers

for _ in range(50):
    time.sleep(1 - time.time() % 1)
    old, new = put(b"red"), put(b"blue")
    if old["Last-Modified"] == new["Last-Modified"]:
        break
etag = {"If-None-Match": old["ETag"]}
alone = web.request("GET", url, headers=etag).status
both = web.request("GET", url, headers=etag | {"If-Modified-Since": old["Last-Modified"]}).status
print(f"replaced object, old ETag: {alone}; old ETag and old date: {both} (RFC 9110: 200)")
sys.exit(0 if (alone, both) == (200, 304) else "MinIO no longer behaves like this")
END
