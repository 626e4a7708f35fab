"""Named policies, roles and sessions, with a real issuer."""

import io
import json
import os
import shutil
import subprocess
import sys
import time

import boto3
import minio
import pytest
import requests
from botocore.config import Config
from botocore.exceptions import ClientError
from minio.credentials import AssumeRoleProvider

import minio_policies
import peer
from issuer import AUDIENCE, SCRIPTS, Issuer
from support import NO_RETRIES, Bucket, Cluster, Gateway, refused, until

CONFIG = Config(retries=NO_RETRIES, region_name="us-east-1", parameter_validation=False)
APPLICATION = """
import boto3, sys
session, seen = boto3.Session(), set()
client = session.client("s3")
while len(seen) < 2:
    client.put_object(Bucket=sys.argv[1], Key=sys.argv[2], Body=b"python")
    seen.add(session.get_credentials().access_key)
print(*seen)
"""


def statement(effect, actions, *resources, **rest):
    arns = [it if it == "*" else f"arn:aws:s3:::{it}" for it in resources]
    return {"Effect": effect, "Action": [f"s3:{it}" for it in actions.split()], "Resource": arns} | rest


def document(*statements):
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


def outcome(call, *arguments, **options):
    try:
        call(*arguments, **options)
    except ClientError as error:
        return error.response["Error"]["Code"]
    return "ok"


class Site:
    """Definitions whose names are unique to one test."""

    def __init__(self, cluster, bucket, folder):
        self.cluster, self.bucket, self.folder, self.name = cluster, bucket, folder, bucket.name

    def set(self, kind, *options):
        return self.cluster.ask("iam", "set", kind, self.name, *options)

    def policy(self, *statements):
        (self.folder / "policy.json").write_text(document(*statements))
        self.set("policy", self.folder / "policy.json")

    def role_for(self, issuer, *options, keys=()):
        home = f"{self.name}/${{jwt:preferred_username}}/*"
        self.policy(statement("Allow", "GetObject PutObject AbortMultipartUpload", home))
        self.set("issuer", issuer.url, *keys)
        trust = ["--issuer", self.name, "--audience", AUDIENCE, "--token-group", "staff"]
        return self.set("role", "--policy", self.name, *trust, *options)["arn"]

    def sts(self, gateway=None, **secrets):
        return boto3.client("sts", endpoint_url=(gateway or self.cluster.gateway).url, config=CONFIG, **secrets)

    def log_in(self, token, gateway=None, **options):
        request = {"RoleArn": f"arn:aws:iam:::role/{self.name}", "RoleSessionName": "test", "WebIdentityToken": token}
        return self.sts(gateway).assume_role_with_web_identity(**request | options)

    def session(self, answer, gateway=None):
        found = answer["Credentials"]
        key = {"access_key_id": found["AccessKeyId"], "secret_access_key": found["SecretAccessKey"]}
        gateway = Gateway((gateway or self.cluster.gateway).url, key)
        gateway.secrets["aws_session_token"] = found["SessionToken"]
        return gateway

    def open(self, gateway, **config):
        return Bucket(gateway.client(retries=NO_RETRIES, **config), self.name)

    def explain(self, *question):
        answer = self.cluster.ask("iam", "explain", *question)
        return answer["allowed"], answer["reason"]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("cluster"), "--secure") as cluster:
        yield cluster


@pytest.fixture(scope="module")
def issuer(tmp_path_factory):
    with Issuer(tmp_path_factory.mktemp("issuer") / "keys.json") as issuer:
        yield issuer


@pytest.fixture
def site(cluster, bucket, tmp_path):
    return Site(cluster, bucket, tmp_path)


def test_a_key_has_the_policies_of_its_groups_and_a_denial_outranks_its_own_rights(site, cluster):
    name, prefix = site.name, {"StringLike": {"s3:prefix": "${aws:username}/*"}}
    site.policy(
        statement("Allow", "GetObject PutObject DeleteObject", f"{name}/${{aws:username}}/*"),
        statement("Allow", "ListBucket", name, Condition=prefix),
        statement("Deny", "*", f"{name}/*/secret", "demo/*"),
    )
    site.set("group", "--policy", name)
    site.set("key", "--group", name)
    gateway = cluster.with_key(name, "--buckets", "demo")
    own = site.open(gateway)
    own.put(f"{name}/a", b"a")
    assert (own.get(f"{name}/a"), own.names(Prefix=f"{name}/")) == (b"a", [f"{name}/a"])
    assert {it["Name"] for it in own.client.list_buckets()["Buckets"]} == {name, "demo"}
    attempts = [(own.put, "other/a"), (own.put, f"{name}/secret"), (Bucket(own.client, "demo").put, "a"), (own.names,)]
    assert {outcome(*it) for it in attempts} == {"AccessDenied"}
    deleted = own.delete_objects(Delete={"Objects": [{"Key": f"{name}/a"}, {"Key": "other/a"}]})
    assert [it["Key"] for it in deleted["Deleted"] + deleted["Errors"]] == [f"{name}/a", "other/a"]

    public = statement("Allow", "GetObject", f"{name}/*", Principal="*")
    site.bucket.put_bucket_policy(Policy=document(public))
    for question, expected in [
        (["--key", name, "s3:PutObject", f"{name}/{name}/a"], (True, f"statement 1 of policy '{name}'")),
        (["--key", name, "getobject", f"{name}/a/secret"], (False, f"statement 3 of policy '{name}'")),
        (["--key", name, "s3:ListBucket", "demo"], (True, "the key's own rights")),
        (["s3:GetObject", f"s3://{name}/a"], (True, "statement 1 of the bucket policy")),
    ]:
        assert site.explain(*question) == expected
    listing = ["--key", name, "s3:ListBucket", name]
    assert [site.explain(*listing, *more)[0] for more in ([], ["--context", f"s3:prefix={name}/"])] == [False, True]
    assert b"is used by group/" in cluster.run("iam", "delete", "policy", name).stderr
    cluster.ask("iam", "delete", "key", name)
    until(lambda: outcome(own.put, f"{name}/a") == "AccessDenied")


def test_a_gateway_for_some_volumes_learns_no_secret_that_reaches_others(site, cluster, issuer, tmp_path):
    names = [f"plain-{site.name}", site.name, f"trusted-{site.name}"]
    site.role_for(issuer, "--key", names[2])
    site.set("key", "--policy", site.name)
    keys = [cluster.with_key(name, "--buckets", site.name).key for name in names]
    cluster.ask("credential", "create", site.name, "--service", site.name, "--out", tmp_path / "narrow.pem")
    narrow = cluster.serve("--credential", tmp_path / "narrow.pem")
    found = [outcome(site.open(Gateway(narrow.url, key)).put, "a") for key in keys]
    assert found == ["ok", "InvalidAccessKeyId", "InvalidAccessKeyId"]
    assert outcome(site.log_in, issuer.token(), narrow) == "AccessDenied"


def test_a_session_works_on_every_gateway_in_urls_and_forms_and_ends_with_its_role(site, cluster, issuer):
    site.role_for(issuer)
    answer, other = site.log_in(issuer.token()), cluster.serve()
    assert answer["SubjectFromWebIdentityToken"] == "staff-ann"
    session = site.session(answer, other)
    ann = site.open(session, signature_version="s3v4")
    ann.put("ann/a", b"a")
    ann.client.upload_fileobj(io.BytesIO(bytes(9 << 20)), site.name, "ann/large")
    assert [outcome(ann.put, "bob/a"), outcome(ann.names)] == ["AccessDenied"] * 2
    for client in (ann.client, session.client()):
        assert (
            requests.get(client.generate_presigned_url("get_object", {"Bucket": site.name, "Key": "ann/a"})).text == "a"
        )
        for key, status in [("ann/form", 204), ("bob/form", 403)]:
            form = client.generate_presigned_post(site.name, key)
            assert requests.post(form["url"], form["fields"], files={"file": b"f"}).status_code == status
    identity = site.sts(**session.secrets).get_caller_identity()
    assert identity["Arn"] == f"arn:aws:sts::000000000000:assumed-role/{site.name}/test"
    assert outcome(site.open(Gateway(other.url, session.key)).get, "ann/a") == "InvalidAccessKeyId"
    assert site.explain("--role", site.name, "--claim", "preferred_username=bob", "GetObject", f"{site.name}/bob/a")[0]

    for kind in ["issuer", "role"]:
        ann = site.open(site.session(site.log_in(issuer.token()), other))
        assert ann.get("ann/a") == b"a"
        assert kind != "issuer" or b"--force" in cluster.run("iam", "delete", kind, site.name).stderr
        cluster.ask("iam", "delete", kind, site.name, "--force")
        until(lambda ann=ann: outcome(ann.get, "ann/a") == "InvalidToken")
        until(lambda: outcome(site.log_in, issuer.token()) == "AccessDenied")
        site.role_for(issuer)
        assert outcome(ann.get, "ann/a") == "InvalidToken"


def test_expired_foreign_and_untrusted_tokens_are_refused(site, issuer, tmp_path):
    site.role_for(issuer, "--subject", "staff-a*")
    with Issuer(tmp_path / "foreign.json") as foreign:
        forged = foreign.token(iss=issuer.url)
    head, body, _ = issuer.token().split(".")
    for token, expected in [
        (issuer.token() + "\n", "ok"),
        (issuer.token(exp=int(time.time()) - 120), "ExpiredTokenException"),
        (issuer.token(aud="urn:other"), "InvalidIdentityToken"),
        (issuer.token(iss="http://127.0.0.1:1"), "InvalidIdentityToken"),
        (forged, "InvalidIdentityToken"),
        (f"{head}.{body}.", "InvalidIdentityToken"),
        ("x" * 30_000, "InvalidIdentityToken"),
        (issuer.token("staff-bob"), "AccessDenied"),
        (issuer.token(groups=["guests"]), "AccessDenied"),
        (issuer.token(preferred_username="a" * 8000), "PackedPolicyTooLarge"),
    ]:
        assert outcome(site.log_in, token) == expected
    for options in [{"DurationSeconds": 3601}, {"PolicyArns": [{"arn": "arn:aws:iam:::policy/a"}]}, {"RoleArn": "a"}]:
        assert outcome(site.log_in, issuer.token(), **options) == "ValidationError"
    brief = site.open(site.session(site.log_in(issuer.token(), DurationSeconds=1)))
    until(lambda: outcome(brief.put, "ann/a") == "ExpiredToken")


def test_a_token_that_omits_its_groups_escapes_no_denial(site, issuer):
    contractors = {"ForAnyValue:StringEquals": {"jwt:groups": "contractors"}}
    everything = statement("Allow", "PutObject", f"{site.name}/*")
    denial = statement("Deny", "PutObject", f"{site.name}/payroll", Condition=contractors)
    site.policy(everything, denial)
    site.set("issuer", issuer.url)
    site.set("role", "--policy", site.name, "--issuer", site.name, "--audience", AUDIENCE, "--subject", "*")
    narrowed = statement("Deny", "PutObject", f"{site.name}/drafts", Condition=contractors)
    for claims, expected in [
        ({"groups": ["staff"]}, "ok"),
        ({"groups": [], "at_hash": "a"}, "ok"),
        ({"groups": ["staff", "contractors"]}, "AccessDenied"),
        ({"groups": None, "hasgroups": True}, "AccessDenied"),
        ({"groups": None, "_claim_names": {"groups": "src1"}}, "AccessDenied"),
        ({"groups": None, "at_hash": "a"}, "AccessDenied"),
    ]:
        ann = site.open(site.session(site.log_in(issuer.token(**claims), Policy=document(everything, narrowed))))
        assert [outcome(ann.put, it) for it in ["notes", "payroll", "drafts"]] == ["ok", expected, expected], claims


def test_an_empty_file_or_value_is_not_taken_for_a_missing_option_of_an_issuer(cluster, issuer, tmp_path):
    (empty := tmp_path / "empty").write_text("\ufeff\n")
    (other := tmp_path / "other").write_text('{"web": {"client_secret": "s3cret"}}')
    for options, message in [
        (["--jwks-file", empty], "is empty"),
        (["--ca-file", empty], "is empty"),
        (["--ca-file", other], "certificates in PEM"),
        (["--client-id", "web", "--client-secret-file", empty], "is empty"),
        (["--client-id", "web", "--client-secret-file", other], "only the client secret"),
        *(([name, ""], "a value is required") for name in ["--jwks-url", "--groups-claim", "--subject-claim"]),
    ]:
        ended = cluster.run("iam", "set", "issuer", "a", issuer.url, *options, text=True)
        assert ended.returncode != 0 and message in ended.stderr, ended.stderr


@pytest.mark.long
def test_keys_are_followed_through_a_rotation_and_an_outage_of_the_issuer(site, cluster, tmp_path):
    with Issuer(tmp_path / "keys.json") as issuer:
        site.role_for(issuer)
        former = issuer.token()
        site.log_in(former)
        for algorithm in ["ES256", "PS256"]:
            issuer.rotate(algorithm)
            token = issuer.token()
            ann = site.open(site.session(site.log_in(token)))
            assert outcome(site.log_in, former) == "InvalidIdentityToken"
            former = token
        (tmp_path / "public.json").write_text(requests.get(f"{issuer.url}/jwks").text)
    ann.put("ann/a")
    fresh = cluster.serve()
    assert [outcome(site.log_in, token, it) for it in (None, fresh)] == ["ok", "IDPCommunicationError"]
    assert b"cannot fetch" in cluster.run("iam", "set", "issuer", site.name, issuer.url).stderr
    site.role_for(issuer, keys=["--jwks-file", tmp_path / "public.json"])
    until(lambda: outcome(site.log_in, token, fresh) == "ok")
    ann.put("ann/a")


def test_a_key_assumes_a_role_and_a_session_policy_only_narrows(site, cluster):
    name = site.name
    site.policy(statement("Allow", "GetObject PutObject", f"{name}/role/*"))
    arn = site.set("role", "--policy", name, "--key", name)["arn"]
    key, request = cluster.with_key(name, "--buckets", name), {"RoleArn": arn, "RoleSessionName": "test"}
    sts = site.sts(**key.secrets)
    assert sts.get_caller_identity()["Arn"] == f"arn:aws:iam::000000000000:user/{name}"
    assert outcome(site.sts(**cluster.gateway.secrets).assume_role, **request) == "AccessDenied"
    # The role has the key's name, and still none of its grants.
    grants = [("user", "key"), ("role", "granted")]
    principals = [(f"arn:aws:iam:::{kind}/{name}", f"{name}/{folder}/*") for kind, folder in grants]
    grants = [statement("Allow", "PutObject", place, Principal={"AWS": who}) for who, place in principals]
    site.bucket.put_bucket_policy(Policy=document(*grants))
    session = site.session(sts.assume_role(**request))
    found = [outcome(site.open(session).put, it) for it in ["role/a", "granted/a", "key/a"]]
    assert found == ["ok", "ok", "AccessDenied"]
    assert outcome(site.sts(**session.secrets).assume_role, **request) == "AccessDenied"
    narrow = site.open(site.session(sts.assume_role(**request, Policy=document(statement("Allow", "Get*", "*")))))
    found = [outcome(narrow.get, "role/a"), outcome(narrow.put, "role/a"), outcome(narrow.get, "granted/a")]
    assert found == ["ok", "AccessDenied", "AccessDenied"]
    with refused("MalformedPolicyDocument"):
        sts.assume_role(**request, Policy=document(statement("Allow", "GetObjekt", "*")))

    reads = document(statement("Allow", "GetObject", f"{name}/*"))
    access_key, secret_key = key.secrets.values()
    provider = AssumeRoleProvider(sts_endpoint=key.url, access_key=access_key, secret_key=secret_key, policy=reads)
    client = minio.Minio(
        endpoint=key.url.removeprefix("http://"), credentials=provider, secure=False, region="us-east-1"
    )
    assert client.stat_object(bucket_name=name, object_name="granted/a").size == 0
    with pytest.raises(minio.S3Error, match="AccessDenied"):
        client.remove_object(bucket_name=name, object_name="granted/a")
    cluster.ask("s3", "key", "revoke", name)
    until(lambda: outcome(narrow.get, "role/a") == "InvalidToken")


@pytest.mark.long
@pytest.mark.parametrize("language", ["python", "javascript"])
def test_the_sdks_get_and_renew_sessions_by_themselves(site, cluster, issuer, tmp_path, language):
    # The SDKs renew a session some minutes before its end.
    arn = site.role_for(issuer, "--max-duration", "4m")
    (tmp_path / "token").write_text(issuer.token())
    settings = {"ROLE_ARN": arn, "WEB_IDENTITY_TOKEN_FILE": tmp_path / "token", "ENDPOINT_URL": cluster.gateway.url}
    environment = os.environ | {f"AWS_{name}": str(value) for name, value in settings.items()}
    # The JavaScript SDK has no default region.
    environment |= {"AWS_REGION": "us-east-1"} if language == "javascript" else {}
    command = [sys.executable, "-c", APPLICATION] if language == "python" else ["node", SCRIPTS / "application.js"]
    printed = subprocess.check_output([*command, site.name, "ann/a"], env=environment, timeout=120)
    assert (len(printed.split()), site.bucket.get("ann/a")) == (2, language.encode())


def test_bad_definitions_are_refused(site, cluster, issuer, tmp_path):
    site.role_for(issuer)
    (tmp_path / "bucket.json").write_text(document(statement("Deny", "GetObject", site.name)))
    (tmp_path / "capitals.json").write_text(document(statement("Deny", "GetObject", "Demo/*")))
    (tmp_path / "blobs.json").write_text(document(statement("Deny", "GetObject", "my_files/*")))
    assert b"warning: no bucket" in cluster.run("iam", "set", "policy", "blobs", tmp_path / "blobs.json").stderr
    for arguments, message in [
        (["policy", "a", tmp_path / "capitals.json"], "Demo/* matches no bucket"),
        (["policy", "a", tmp_path / "bucket.json"], "no action of statement 1 applies"),
        (["policy", "a/b", tmp_path / "policy.json"], "invalid name"),
        (["key", "a", "--policy", "missing"], "policy/missing does not exist"),
        (["role", "a", "--policy", site.name], "must trust"),
        (["role", "a", "--issuer", site.name, "--audience", "a"], "a subject or a token group"),
        (["role", "a", "--key", "a", "--max-duration", "13h"], "12 hours"),
        (["issuer", "a", f"{issuer.url}/"], "calls itself"),
        (["issuer", "a", issuer.url, "--jwks-file", issuer.keys], "public keys"),
        (["issuer", "a", "http://issuer.invalid"], "plain HTTP"),
    ]:
        ended = cluster.run("iam", "set", *arguments, text=True)
        assert ended.returncode == 1 and message in ended.stderr, ended.stderr
    assert "a" not in [it["name"] for it in cluster.ask("iam", "list")]


def test_a_catalog_hands_out_a_session_for_one_table(site, cluster):
    name = site.name
    site.policy(statement("Allow", "*", name, f"{name}/*"))
    request = {"RoleArn": site.set("role", "--policy", name, "--key", "up")["arn"], "RoleSessionName": "catalog_a@b.c"}
    request |= {"ExternalId": "lake", "Tags": [{"Key": "polaris:table", "Value": "t"}]}
    request |= {"TransitiveTagKeys": ["polaris:table"], "PolicyArns": []}
    sts, path = site.sts(**cluster.gateway.secrets), "db/${$}{t}${*}${?}"
    keys = {"Effect": "Allow", "Action": ["kms:Decrypt", "kms:DescribeKey"], "Resource": "arn:aws:kms:r:0:key/*"}
    policy = document(
        statement("Allow", "GetObject GetObjectVersion PutObject DeleteObject", f"{name}/{path}/*"),
        statement("Allow", "ListBucket", name, Condition={"StringLike": {"s3:prefix": [path, f"{path}/*"]}}),
        statement("Allow", "GetBucketLocation", name),
        keys,
    )
    table = site.open(site.session(sts.assume_role(**request, Policy=policy)))
    for folder, expected in [("db/${t}*?/", "ok"), ("db/${t}a?/", "AccessDenied"), ("db/${t}*a/", "AccessDenied")]:
        assert [outcome(table.put, f"{folder}a"), outcome(table.names, Prefix=folder)] == [expected] * 2
    assert outcome(sts.assume_role, **request | {"Tags": [], "TransitiveTagKeys": []}) == "ok"
    assert outcome(sts.assume_role, **request, Policy=document(keys | {"Effect": "Deny"})) == "MalformedPolicyDocument"


def test_an_imported_policy_decides_by_the_rules_of_minio(site, cluster, tmp_path):
    name = site.name
    grant = statement("Allow", "ListBucket PutObject DeleteObjectVersion", f"{name}/*", "demo")
    policy = {"Statement": [grant, statement("Deny", "*", "demo/")]}
    (tmp_path / "policies.json").write_text(json.dumps({name: policy}))
    cluster.ask("iam", "import", tmp_path / "policies.json")
    site.set("key", "--policy", name)
    own = site.open(cluster.with_key(name))
    own.put("a", Tagging="a=b", IfNoneMatch="*")
    own.put("a", IfMatch=site.bucket.head_object(Key="a")["ETag"])
    assert own.list_object_versions()["Versions"]
    assert [it["Name"] for it in own.client.list_buckets()["Buckets"]] == [name]
    assert outcome(Bucket(own.client, "demo").names) == "AccessDenied"
    assert outcome(own.put_object_tagging, Key="a", Tagging={"TagSet": []}) == "AccessDenied"
    assert outcome(own.delete_object, Key="a", VersionId="null") == "AccessDenied"
    assert site.explain("--key", name, "s3:ListBucket", "demo") == (False, f"statement 2 of policy '{name}'")


@pytest.mark.long
@pytest.mark.skipif(not shutil.which("minio"), reason="MinIO is not installed")
def test_generated_policies_decide_as_in_minio_or_are_refused(site, cluster, tmp_path):
    with peer.minio(tmp_path) as source:
        minio_policies.compare(cluster, source, site.name, tmp_path)
