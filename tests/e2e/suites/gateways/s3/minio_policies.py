"""Gives users generated policies in MinIO, imports these, and sends the same requests to both servers.

POLICY_SEED repeats a run.
"""

import json
import os
import random
import subprocess
import zipfile

from botocore.exceptions import ClientError

import peer
from support import NO_RETRIES, Bucket, Gateway

ACTIONS = """* * * Get* Put* List* Delete* *Object *Object* *Version* *Tagging *Bucket* Get?bject GetObject GetObject
PutObject PutObject DeleteObject ListBucket ListBucket GetObjectVersion DeleteObjectVersion ListBucketVersions
GetObjectAttributes GetObjectVersionAttributes GetObjectTagging PutObjectTagging DeleteObjectTagging
GetObjectVersionTagging PutObjectVersionTagging DeleteObjectVersionTagging AbortMultipartUpload ListAllMyBuckets
ListMultipartUploadParts ListBucketMultipartUploads GetBucketLocation GetBucketPolicy PutBucketPolicy HeadBucket
PutLifecycleConfiguration PutBucketTagging GetBucketCors DeleteBucketCors PutObjectLegalHold PutObjectRetention
GetObjectRetention CreateBucket DeleteBucket PutBucketVersioning BypassGovernanceRetention"""
# B stands for the bucket.
RESOURCES = """* * * */* B B B/ B/* B/* B/* B/** B* B? B?* *B B/a B/? B/?? B/d B/d/* B/*/a */a B/*a B-2/* B/d*
B/${aws:username}/* B/${aws:userid}* B/${jwt:email}* B/${ldap:user}*"""
CONDITIONS = [
    ("StringLike StringNotLike StringEquals StringNotEquals", "s3:prefix", ["", "d/", "d*", "?", "${aws:username}/*"]),
    ("StringEquals ForAllValues:StringEquals ForAnyValue:StringNotEquals", "s3:delimiter", ["/"]),
    ("NumericLessThan NumericNotEquals NumericGreaterThanIfExists", "s3:max-keys", ["5", "1"]),
    ("Null", "s3:prefix s3:versionid aws:Referer s3:x-amz-storage-class jwt:email", ["true", "false"]),
    ("StringEquals StringNotEquals StringLike", "s3:versionid aws:Referer", ["", "null", "*"]),
    ("IpAddress NotIpAddress", "aws:SourceIp", ["127.0.0.0/8", "10.0.0.0/8"]),
    ("Bool", "aws:SecureTransport", ["true", "false", "False"]),
    ("DateLessThan DateGreaterThan", "aws:CurrentTime aws:EpochTime", ["2020-01-01T00:00:00Z"]),
    ("StringLike StringNotLike", "aws:username aws:userid aws:UserAgent aws:principaltype", ["*1", "Boto*", "User"]),
    ("StringEquals StringNotEquals", "s3:x-amz-storage-class", ["STANDARD"]),
    ("StringEquals StringNotEquals", "s3:x-amz-metadata-directive", ["REPLACE"]),
    ("StringEquals StringNotEquals", "s3:RequestObjectTag/t s3:ExistingObjectTag/t", ["1", "2"]),
    ("ForAllValues:StringEquals ForAnyValue:StringEquals", "s3:RequestObjectTagKeys", ["t"]),
]
USERS_COUNT = 50
BUILT_IN = ["readwrite", "readonly", "writeonly"]
RULES = {"Rules": [{"Status": "Enabled", "Filter": {"Prefix": "old"}, "Expiration": {"Days": 1}}]}
TAGS = {"TagSet": [{"Key": "t", "Value": "1"}]}


def generate(choose, bucket):
    def some(words):
        return list(dict.fromkeys(choose.choices(words.split(), k=choose.randint(1, 3))))

    def statement(effect):
        resources = [f"arn:aws:s3:::{it.replace('B', bucket)}" for it in some(RESOURCES)]
        it = {"Effect": effect, "Action": [f"s3:{it}" for it in some(ACTIONS)]}
        it["NotResource" if choose.random() < 0.15 else "Resource"] = resources
        if choose.random() < 0.35:
            operators, keys, values = choose.choice(CONDITIONS)
            key = choose.choice(keys.split())
            it["Condition"] = {choose.choice(operators.split()): {key: choose.choice(values)}}
            # MinIO accepts most keys only with the actions that have them.
            if key.startswith("s3:"):
                it["Action"] = ["s3:PutObject" if "Tag" in key else "s3:*"]
        return it

    everything = [{"Effect": "Allow", "Action": ["s3:*"], "Resource": ["arn:aws:s3:::*"]}]
    grants = everything if choose.random() < 0.4 else [statement("Allow") for _ in range(choose.randint(1, 4))]
    denials = [statement("Deny") for _ in range(choose.randint(grants is everything, 2))]
    return {"Version": "2012-10-17", "Statement": grants + denials}


def on_bucket(user):
    """Methods with their arguments. None of them changes a later answer."""
    for prefix in ["", "d/", "é", f"{user}/"]:
        yield "list_objects_v2", {"Prefix": prefix, "Delimiter": "/"}
    yield "list_objects", {"MaxKeys": 2}
    yield "list_object_versions", {"Prefix": "d/", "MaxKeys": 1}
    yield "put_bucket_lifecycle_configuration", {"LifecycleConfiguration": RULES}
    yield "put_bucket_tagging", {"Tagging": TAGS}
    yield "put_bucket_versioning", {"VersioningConfiguration": {"Status": "Enabled"}}
    yield "put_bucket_acl", {"ACL": "private"}
    yield "create_bucket", {"ObjectLockEnabledForBucket": True}
    plain = """head_bucket list_multipart_uploads get_bucket_location get_bucket_versioning get_bucket_policy
    get_bucket_acl get_bucket_logging get_bucket_tagging delete_bucket_tagging get_bucket_cors delete_bucket_cors
    delete_bucket_policy get_bucket_policy_status get_bucket_encryption get_object_lock_configuration"""
    yield from ((method, {}) for method in plain.split())


def on_object(bucket, key, version, upload):
    for which in [{}, {"VersionId": version}]:
        for method in ["get_object", "head_object", "get_object_tagging", "get_object_acl", "get_object_retention"]:
            yield method, which
        yield "get_object_attributes", which | {"ObjectAttributes": ["ETag"]}
        yield "delete_object_tagging", which
        yield "put_object_tagging", which | {"Tagging": TAGS}
        yield "copy_object", {"Key": "copy", "CopySource": {"Bucket": bucket, "Key": key} | which}
    yield "copy_object", {"CopySource": f"{bucket}/d/a", "MetadataDirective": "REPLACE"}
    yield "put_object_legal_hold", {"LegalHold": {"Status": "OFF"}}
    for options in [{}, {"Tagging": "t=2"}, {"StorageClass": "STANDARD"}, {"IfMatch": '"0"'}]:
        yield "put_object", options
    yield "put_object", {"ObjectLockLegalHoldStatus": "OFF"}
    yield "create_multipart_upload", {"Tagging": "t=1"}
    yield "upload_part", {"UploadId": upload, "PartNumber": 1}
    yield "upload_part_copy", {"UploadId": upload, "PartNumber": 1, "CopySource": f"{bucket}/d/a"}
    yield "list_parts", {"UploadId": upload}
    yield "abort_multipart_upload", {"UploadId": upload}
    for which in [{"VersionId": "null"}, {}]:
        yield "delete_objects", {"Delete": {"Objects": [{"Key": key} | which]}}
        yield "delete_object", which


def is_allowed(call, **arguments):
    try:
        return not call(**arguments).get("Errors")
    except ClientError as error:
        status = error.response["ResponseMetadata"]["HTTPStatusCode"]
        assert status < 500 or status == 501, error
        return status != 403


def answers(owner, server, user, key):
    """Whether each request is allowed, and the buckets that the user sees."""
    own = Bucket(server.client(retries=NO_RETRIES), owner.name)
    # A server may close the connection after a refusal, without notice.
    own.client.meta.events.register("before-send", lambda request, **_: request.headers.update(Connection="close"))
    owner.put("d/a", b"x", Tagging="t=1")
    version = owner.put(key, b"x", Tagging="t=1")["VersionId"]
    upload = owner.create_multipart_upload(Key=key, Tagging="t=1", StorageClass="STANDARD")["UploadId"]
    found = {}
    for method, arguments in [*on_bucket(user), *on_object(owner.name, key, version, upload)]:
        label = f"{method} {arguments}".replace(version, "VERSION").replace(upload, "UPLOAD")
        members = own.client.meta.service_model.operation_model(own.client.meta.method_to_api_mapping[method])
        place = {"Key": key} if "Key" in members.input_shape.members else {}
        found[label] = is_allowed(getattr(own, method), **place | arguments)
    buckets = own.client.list_buckets()["Buckets"] if is_allowed(own.client.list_buckets) else []
    return found | {"list_buckets": [it["Name"] for it in buckets if it["Name"].startswith(owner.name)]}


def compare(cluster, source, bucket, folder):
    seed = int(os.environ.get("POLICY_SEED") or random.randrange(1 << 32))
    print("POLICY_SEED", seed)
    choose = random.Random(seed)
    settings = {"MC_HOST_old": source.url.replace("//", f"//{peer.KEY}:{peer.KEY}@"), "HOME": str(folder)}
    environment = os.environ | settings | {"MC_UPDATE": "off", "MINIO_UPDATE": "off"}

    def mc(line, check=True):
        command = ["mc", "admin", *line.split()]
        return subprocess.run(command, env=environment, cwd=folder, check=check, capture_output=True).returncode == 0

    documents = {f"policy{number}": generate(choose, bucket) for number in range(2 * USERS_COUNT)}
    for name, document in documents.items():
        (folder / "policy.json").write_text(json.dumps(document))
        mc(f"policy create old {name} policy.json", check=False)
    mc("cluster iam export old")
    exported = zipfile.ZipFile(folder / "old-iam-info.zip").extract("iam-assets/policies.json", folder)
    ended = cluster.run("iam", "import", exported, "--json")
    errors = {it["name"]: it["error"] for it in json.loads(ended.stdout.splitlines()[0])}
    assert ended.returncode == 1 and errors["consoleAdmin"] and not any(errors[it] for it in BUILT_IN)
    taken = [name for name in documents if not errors.get(name, "refused by MinIO")]
    print(*(f"{name}: {error}" for name, error in errors.items() if error), sep="\n")
    assert len(taken) >= len(documents) // 3, errors

    owners = [Bucket(it.client(), bucket) for it in (source, cluster.gateway)]
    for owner in owners:
        owner.create_bucket(ObjectLockEnabledForBucket=True)
        owner.client.create_bucket(Bucket=f"{bucket}-2")
    holdings = [[it] for it in BUILT_IN]
    holdings += [[name, *choose.sample(taken, choose.random() < 0.3)] for name in taken[:USERS_COUNT]]
    seen = set()
    for number, names in enumerate(holdings):
        user, names = f"user{number}", sorted(set(names))
        mc(f"user add old {user} secret-{user}")
        mc(f"policy attach old {' '.join(names)} --user {user}")
        cluster.ask("iam", "set", "key", user, *(f"--policy={it}" for it in names))
        servers = [Gateway(source.url, {"access_key_id": user, "secret_access_key": f"secret-{user}"})]
        servers.append(cluster.with_key(user))
        key = choose.choice(["a", "é", "d/a", f"{user}/a"])
        before, after = (answers(*it, user, key) for it in zip(owners, servers, strict=True))
        changed = {label: (it, after[label]) for label, it in before.items() if it != after[label]}
        assert not changed, json.dumps([user, key, changed, [documents.get(it, it) for it in names]])
        seen |= {it for it in before.values() if isinstance(it, bool)}
    assert seen == {False, True}

    (folder / "policy.json").write_text('{"Statement": {"Effect": "Deny", "Action": "*", "Resource": "*"}}')
    cluster.ask("iam", "set", "policy", "readonly", folder / "policy.json")
    for options, is_refused in [([], True), (["--replace"], False)]:
        assert (b"--replace" in cluster.run("iam", "import", exported, *options).stdout) == is_refused
