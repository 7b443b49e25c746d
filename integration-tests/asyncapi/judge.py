"""Validates an exported OpenAPI document, and compares the verdicts of exported and stored schemas.

Usage: judge.py CASES ASYNCAPI OPENAPI. CASES is a JSON list of objects with `type`, `schema` and `examples`.
"""

import json
import sys

import yaml
from jsonschema import Draft7Validator, Draft201909Validator, Draft202012Validator, FormatChecker
from jsonschema.validators import validator_for
from openapi_spec_validator import OpenAPIV31SpecValidator
from referencing import Registry

OTHERS = [None, True, 0, 7, -1.5, "", "x", [], [1], ["a", 1], {}, {"a": 1}]


def variants(value, depth=3):
    """The value, and values that differ from it in one place."""
    yield value
    yield from OTHERS
    if isinstance(value, dict) and depth:
        yield {**value, "further": 1}
        for key in value:
            yield {name: it for name, it in value.items() if name != key}
            yield from ({**value, key: it} for it in variants(value[key], depth - 1))
    if isinstance(value, list) and depth:
        yield from (value + [it] for it in OTHERS)
        for at, item in enumerate(value):
            yield from (value[:at] + [it] + value[at + 1 :] for it in variants(item, depth - 1))


def validator(draft, schema, checks_formats):
    # With an empty registry, nothing is fetched.
    return draft(schema, registry=Registry(), format_checker=FormatChecker(["date", "ipv4"]) if checks_formats else None)


def references(value):
    if isinstance(value, dict):
        if isinstance(value.get("$ref"), str):
            yield value["$ref"]
        value = list(value.values())
    if isinstance(value, list):
        for it in value:
            yield from references(it)


cases, asyncapi, openapi = (open(path, encoding="utf-8").read() for path in sys.argv[1:])
cases, asyncapi, openapi = json.loads(cases), yaml.safe_load(asyncapi), yaml.safe_load(openapi)
assert all(it.startswith("#/") for it in references(openapi)), "a reference leaves the document"
faults = [f"OpenAPI: {str(error)[:300]}" for error in OpenAPIV31SpecValidator(openapi).iter_errors()]

payloads = {it["name"]: it["payload"]["$ref"] for it in asyncapi["components"]["messages"].values()}
posts = [it["post"] for it in openapi["webhooks"].values()]
bodies = {it["parameters"][0]["schema"]["const"]: it["requestBody"]["content"]["application/json"] for it in posts}
counts = {True: 0, False: 0}
for case in cases:
    name, schema = case["type"], case["schema"]
    draft = validator_for(schema, default=Draft202012Validator)
    is_old = draft not in (Draft201909Validator, Draft202012Validator)
    stored = validator(draft, schema, is_old)
    is_later = "schemaFormat" in asyncapi["components"]["schemas"][payloads[name].split("/")[-1]]
    root = {"components": asyncapi["components"], "$ref": payloads[name] + "/schema" * is_later}
    exported = {
        "AsyncAPI": validator(Draft202012Validator if is_later else Draft7Validator, root, not is_later),
        "OpenAPI": validator(Draft202012Validator, {"components": openapi["components"], **bodies[name]["schema"]}, is_old),
    }
    all_data = [it for text in case["examples"] or ["null"] for it in variants(json.loads(text))]
    for text in dict.fromkeys(map(json.dumps, all_data)):
        data = json.loads(text)
        verdict = stored.is_valid(data)
        counts[verdict] += 1
        faults += [f"{kind} {name}: {text[:200]}" for kind, it in exported.items() if it.is_valid(data) != verdict]

print(*faults[:50], f"{len(cases)} schemas accept {counts[True]} values and refuse {counts[False]}", sep="\n")
sys.exit(1 if faults or not all(counts.values()) else 0)
