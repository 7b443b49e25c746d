"""Generates a client from a proxy's OpenAPI document, and uses it: generate.py PROXY."""

import importlib
import io
import json
import subprocess
import sys
import tempfile
import urllib.request
from pathlib import Path

# The generator has no type for a stream of JSON lines, so the client returns its bytes.
SETTINGS = {
    "post_hooks": [],
    "content_type_overrides": {"application/x-ndjson": "application/octet-stream"},
}


def generate(base: str, folder: Path) -> None:
    with urllib.request.urlopen(f"{base}/v1/openapi.json") as answer:
        text = answer.read()
    (folder / "openapi.json").write_bytes(text)
    (folder / "settings.json").write_text(json.dumps(SETTINGS))
    # A warning means that the client lacks a route or a type.
    options = "--path openapi.json --config settings.json --output-path generated --meta none"
    generator = [sys.executable, "-m", "openapi_python_client", "generate", "--fail-on-warning"]
    subprocess.run([*generator, *options.split()], cwd=folder, check=True)
    operations = sum(len(item) for item in json.loads(text)["paths"].values())
    functions = list(folder.glob("generated/api/*/[a-z]*.py"))
    assert len(functions) == operations, (len(functions), operations)
    sys.path.insert(0, str(folder))
    for file in [*functions, *folder.glob("generated/models/[a-z]*.py")]:
        importlib.import_module(".".join(file.relative_to(folder).with_suffix("").parts))


def use(base: str) -> None:
    from generated import Client, models
    from generated.api.buses import put_bus
    from generated.api.connections import put_connection
    from generated.api.topics import get_topics_topic_messages, post_topics_topic_publish
    from generated.types import File

    client = Client(base)
    bus = put_bus.sync("generated", client=client, body=models.BusBody.from_dict({}))
    assert bus.name == "generated", bus
    body = File(io.BytesIO(b"hello"))
    sent = post_topics_topic_publish.sync("generated", client=client, body=body, tag="first")
    page = get_topics_topic_messages.sync("generated", client=client, q="tag:first")
    assert [(it.id, it.body) for it in page.items] == [(sent.id, "hello")], page
    refusal = get_topics_topic_messages.sync("generated", client=client, q="a OR b")
    assert refusal.code == "invalidParameter", refusal

    auth = {"type": "oauth", "endpoint": f"{base}/token", "clientId": "a", "clientSecret": "b"}
    body = models.ConnectionBody.from_dict({"auth": {**auth, "parameters": {"audience": "c"}}})
    saved = put_connection.sync("generated", client=client, body=body)
    assert saved.auth.client_id == "a", saved


with tempfile.TemporaryDirectory() as name:
    generate(f"http://{sys.argv[1]}", Path(name))
    use(f"http://{sys.argv[1]}")
