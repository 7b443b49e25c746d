"""Reads the bucket `lake` with the official client of its store, and queries its files with DuckDB.

Usage: reader.py s3|az URL AUTHORITY USER SECRET, or reader.py file FOLDER. Each line of the input is a JSON object
with `prefix` and `sql`, in which FILES stands for the objects below the prefix. Each line of the output is a JSON array
of the first value of each row.
"""
import datetime, glob, json, os, sys, tempfile

import duckdb

BUCKET = "lake"


def s3(url, authority, user, secret):
    import minio, urllib3

    scheme, host = url.split("://")
    pool = urllib3.PoolManager(ca_certs=authority, retries=urllib3.Retry(60, backoff_factor=0.1, backoff_max=1, status_forcelist=[503]))
    client = minio.Minio(endpoint=host, access_key=user, secret_key=secret, secure=scheme == "https", http_client=pool)
    client.make_bucket(bucket_name=BUCKET)
    names = lambda prefix: [it.object_name for it in client.list_objects(bucket_name=BUCKET, prefix=prefix, recursive=True)]
    return names, lambda name: client.get_object(bucket_name=BUCKET, object_name=name).data


def az(url, authority, user, secret):
    from azure.storage.blob import ContainerClient, LinearRetry

    key = {"account_name": user, "account_key": secret}
    client = ContainerClient(url, BUCKET, key, connection_verify=authority, use_env_settings=False, retry_policy=LinearRetry(1, 30, random_jitter_range=0))
    client.create_container()
    return lambda prefix: list(client.list_blob_names(name_starts_with=prefix)), lambda name: client.download_blob(name).readall()


def file(folder):
    names = lambda prefix: [prefix + it for it in glob.glob("**/*.*", root_dir=f"{folder}/{prefix}", recursive=True) if os.path.isfile(f"{folder}/{prefix}{it}")]
    return names, lambda name: open(f"{folder}/{name}", "rb").read()


def query(prefix, sql):
    with tempfile.TemporaryDirectory() as copy:
        paths = []
        for name in sorted(names(prefix)):
            paths.append(f"{copy}/{name.removeprefix(prefix)}")
            os.makedirs(os.path.dirname(paths[-1]), exist_ok=True)
            with open(paths[-1], "wb") as out:
                out.write(read(name))
        listed = ", ".join("'" + path.replace("'", "''") + "'" for path in paths)
        return [row[0] for row in database.execute(sql.replace("FILES", f"[{listed}]")).fetchall()] if paths else []


def write_only_signature(user, secret):
    from azure.storage.blob import generate_container_sas

    expiry = datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=1)
    return generate_container_sas(user, BUCKET, secret, permission="w", expiry=expiry)


if sys.argv[1] == "signature":
    print(write_only_signature(*sys.argv[2:]))
    sys.exit()
names, read = {"s3": s3, "az": az, "file": file}[sys.argv[1]](*sys.argv[2:])
database = duckdb.connect(config={"autoinstall_known_extensions": False, "threads": 1})
for line in sys.stdin:
    print(json.dumps(query(**json.loads(line))), flush=True)
