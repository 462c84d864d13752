#!/bin/sh
# Two common sync tools delete objects that still exist in the source, if the target is SeaweedFS and a file name starts
# with the name of a sibling directory: coat.jpg and coat/. Both assume Amazon S3's sort order, but SeaweedFS sorts per
# directory. `mc mirror --remove` drops these objects on every second run. `aws s3 sync --delete` deletes and uploads
# them concurrently, which is a race (4 of 36 objects were missing after one run). rclone is correct.
set -eu

command -v micromamba >/dev/null || { echo "needs micromamba" >&2; exit 2; }
weed=${WEED:-$(command -v weed)} || { echo "needs SeaweedFS 4.48: set WEED, see docs/how-to/binaries.md" >&2; exit 2; }
weed=$(realpath "$weed")
work=$(mktemp -d)
server=
trap '[ -z "$server" ] || { kill -KILL "$server"; wait "$server" || true; } 2>/dev/null; rm -rf "$work"' EXIT
cd "$work"
python3 -m venv python
python/bin/pip install -q --disable-pip-version-check awscli==1.44.0
micromamba create -y -q -p "$work/tools" -c conda-forge --override-channels \
    minio-client=2025.08.13.08.35.41 rclone=1.73.3 >/dev/null 2>&1

mkdir -p files/coat store
for name in coat.jpg coat-red.jpg coat/1.jpg dress.jpg; do echo "$name" >"files/$name"; done

export HOME="$work" AWS_ACCESS_KEY_ID=shop AWS_SECRET_ACCESS_KEY=made-up-secret AWS_DEFAULT_REGION=us-east-1
cat >s3.json <<END
{"identities": [{"name": "shop", "actions": ["Admin", "Read", "Write", "List"],
  "credentials": [{"accessKey": "$AWS_ACCESS_KEY_ID", "secretKey": "$AWS_SECRET_ACCESS_KEY"}]}]}
END
"$weed" server -dir=store -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.port=21333 -volume.port=21080 -volume.max=50 \
    -master.volumeSizeLimitMB=64 -filer -filer.port=21888 -s3 -s3.port=21833 -s3.config=s3.json -s3.port.iceberg=0 -s3.port.lance=0 -master.telemetry=false >log 2>&1 &
server=$!
endpoint=http://127.0.0.1:21833
aws() { python/bin/aws --endpoint-url "$endpoint" s3 "$@"; }
for bucket in with-mc with-rclone with-aws; do
    tries=0
    until aws mb "s3://$bucket" >/dev/null 2>&1; do
        tries=$((tries + 1))
        [ "$tries" -lt 30 ] || { cat log >&2; exit 2; }
        sleep 1
    done
done
count() { aws ls --recursive "s3://$1" | wc -l; }

export MC_HOST_shop="http://shop:made-up-secret@127.0.0.1:21833"
export RCLONE_CONFIG_SHOP_TYPE=s3 RCLONE_CONFIG_SHOP_PROVIDER=SeaweedFS RCLONE_CONFIG_SHOP_ENDPOINT="$endpoint" \
    RCLONE_CONFIG_SHOP_ENV_AUTH=true
seen=
for _ in first second; do
    tools/bin/mc mirror --quiet --overwrite --remove files shop/with-mc >mc.log 2>&1 || cat mc.log
    tools/bin/rclone sync files shop:with-rclone 2>rclone.log || cat rclone.log
    seen="$seen mc $(count with-mc), rclone $(count with-rclone);"
done
aws sync --quiet files s3://with-aws
planned=$(aws sync --delete --dryrun files s3://with-aws | grep -c '(dryrun) delete' || true)
seen="$seen aws would delete $planned"

"$weed" version
python/bin/aws --version
tools/bin/mc --version | head -n 1
tools/bin/rclone version | head -n 1
echo "Objects after the first and second sync of 4 unchanged files:$seen"
[ "$seen" = " mc 4, rclone 4; mc 2, rclone 4; aws would delete 2" ]
