"""Steps that change the source through S3. Keys name the same files as the mount."""

import json
from pathlib import PurePath

from support import Bucket, refused

from world import World, require


def upload_in_parts(bucket: Bucket, key: str, body: bytes, **headers: object) -> dict[str, str]:
    upload = {"Key": key, "UploadId": bucket.create_multipart_upload(Key=key, **headers)["UploadId"]}
    part = {"PartNumber": 1, "ETag": bucket.upload_part(**upload, PartNumber=1, Body=body)["ETag"]}
    return bucket.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})


def existing_key(world: World) -> PurePath:
    return world.path(lambda it: it.is_file)


def put_object(world: World) -> None:
    site, body = world.source, world.random.randbytes(world.size())
    key = existing_key(world) if world.chance(0.6) else world.free_path()
    after, both = site.model.copy(), site.model.copy()
    node = after.put_object(key, body)
    if after.exceeded_since(site.model):
        site.log("put", key, len(body), "QuotaExceeded")
        with refused("QuotaExceeded"):
            site.bucket.put(str(key), body)
        return
    # Replacing an object can need quota for the old and the new one.
    staged = both.put_object(key.with_name("upload"), body)
    require(not both.exceeded_since(site.model))
    staged.uid, staged.gid = node.uid, node.gid
    require(not both.exceeded_since(site.model))
    send, node.metadata = world.pick([Bucket.put, upload_in_parts]), {"label": world.unique("object")}
    site.log(send.__name__, key, len(body))
    node.etag = send(site.bucket, str(key), body, Metadata=node.metadata)["ETag"]
    site.model = after


def delete_object(world: World) -> None:
    site, key = world.source, existing_key(world)
    site.log("delete object", key)
    site.bucket.delete_object(Key=str(key))
    site.model.delete_object(key)


def enable_versioning(world: World) -> None:
    site = world.source
    site.log("enable versioning")
    site.bucket.put_bucket_versioning(VersioningConfiguration={"Status": "Enabled"})
    site.model.bucket = site.model.bucket._replace(is_versioned=True)


def change_policy(world: World) -> None:
    site = world.source
    public = None if site.model.bucket.public else world.pick(["*", f"arn:aws:s3:::{site.name}/*"])
    site.log("publish", public)
    if public:
        rule = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": public}
        site.bucket.put_bucket_policy(Policy=json.dumps({"Statement": [rule]}))
    else:
        site.bucket.delete_bucket_policy()
    site.model.bucket = site.model.bucket._replace(public=public)


STEPS = {put_object: 5, delete_object: 1, enable_versioning: 0.4, change_policy: 2}
