"""Adapts schemathesis to Skein: credentials, existing ids, and checks that know the JSON mapping's rules.

Invariant: the node is never given a generated URL, so it connects to nothing.
"""

from __future__ import annotations

import json
import re
from functools import cache
from itertools import cycle
from typing import Any, cast

import jsonschema_rs
import schemathesis
from schemathesis import AuthContext, Case, CheckContext, HookContext, Response

from dev_node import Fixture, call, create_fixture, create_service_key, sign_admin_token

ACT_AS_HEADER = "Skein-Act-As"
#: The server generates these if they are omitted. A random UUID would be refused for its timestamp.
IDEMPOTENCY_KEYS = {"request_id", "client_msg_id"}
#: The errors of the JSON mapping, as opposed to those of an operation's own rules.
MAPPING_ERROR = re.compile(r"^([\w.]+: )?(expected (an? |true |text|base64)|unknown field )")
#: What the schemas allow but the server refuses: 20 digits that overflow 64 bits, and a double that may be rounded.
INEXACT_NUMBER = re.compile(r'"[0-9]{20}"|[0-9]{16}\.0')

#: Each operation's request schema, by path and without references.
request_schemas: dict[str, Any] = {}
#: For each request in turn, whether it is sent as generated.
keeps_generated_ids = cycle([False, False, False, True])


@schemathesis.hook
def before_load_schema(context: HookContext, raw_schema: dict[str, Any]) -> None:
    """Records the request schemas, and leaves out the operations that make the node call a URL."""
    for path, item in list(raw_schema["paths"].items()):
        if "post" not in item:
            request_schemas[path] = {"type": "object", "properties": {}}
            continue
        schema = item["post"]["requestBody"]["content"]["application/json"]["schema"]
        request_schemas[path] = resolve_references(schema, raw_schema["components"]["schemas"])
        if '"url":' in json.dumps(request_schemas[path]):
            del raw_schema["paths"][path]


@schemathesis.auth(refresh_interval=None)
class BearerToken:
    """Authenticates each request as the kind of caller that its operation is for."""

    def get(self, case: Case[Any], context: AuthContext) -> str:
        if ACT_AS_HEADER in case.headers:
            return create_service_key()
        is_for_users = case.operation.definition.raw["description"].startswith(("For anybody", "For a signed-in user"))
        return fixture_of(case.path).token if is_for_users else sign_admin_token()

    def set(self, case: Case[Any], data: str, context: AuthContext) -> None:
        case.headers["Authorization"] = f"Bearer {data}"


@schemathesis.hook
def before_call(context: HookContext, case: Case[Any], kwargs: dict[str, Any]) -> None:
    """Makes three in four requests refer to things that exist, so that they get past the lookups."""
    if next(keeps_generated_ids):
        return
    fixture = fixture_of(case.path)
    if ACT_AS_HEADER in case.headers:
        case.headers[ACT_AS_HEADER] = fixture.name
    if is_valid(case.path, case.body) and is_valid(case.path, body := use_existing_ids(case.body, fixture)):
        case.body = body


@schemathesis.hook
def after_call(context: HookContext, case: Case[Any], response: Response) -> None:
    """Closes each export, because a node answers 503 once a few are open."""
    if case.path == "/v1/admin.open_export" and response.status_code == 200:
        call("admin.close_export", sign_admin_token(), export=response.json()["export"])


@schemathesis.check
def valid_request_is_understood(context: CheckContext, response: Response, case: Case[Any]) -> None:
    """A request that matches its schema may break an operation's rules, but not those of the JSON mapping."""
    if response.status_code == 400 and is_valid(case.path, case.body):
        error = response.json()["error"]
        is_inexact = INEXACT_NUMBER.search(json.dumps(case.body))
        assert error["name"] != "bad_body" and (is_inexact or not MAPPING_ERROR.match(error["message"])), error


@schemathesis.check
def invalid_request_is_refused(context: CheckContext, response: Response, case: Case[Any]) -> None:
    """A request that matches its schema in no accepted spelling is refused, as a whole or item by item."""
    if response.status_code == 200 and not response.json().get("refusals"):
        body = json.loads(cast(bytes, response.request.body or b"{}"))
        errors = [error.message for error in lenient_validator_of(case.path).iter_errors(body)]
        assert not errors, f"an invalid request was accepted: {errors}"


@cache
def fixture_of(path: str) -> Fixture:
    """Each operation has its own fixture, because it may delete the user or dissolve the group."""
    return create_fixture(f"fuzz{list(request_schemas).index(path)}")


@cache
def validator_of(path: str) -> jsonschema_rs.Validator:
    return jsonschema_rs.validator_for(request_schemas[path], validate_formats=True)


@cache
def lenient_validator_of(path: str) -> jsonschema_rs.Validator:
    return jsonschema_rs.validator_for(allow_other_spellings(request_schemas[path]))


def is_valid(path: str, body: Any) -> bool:
    return isinstance(body, dict) and validator_of(path).is_valid(body)


def use_existing_ids(value: Any, fixture: Fixture) -> Any:
    if isinstance(value, list):
        return [use_existing_ids(item, fixture) for item in value]
    if isinstance(value, dict):
        fields = ((key, field) for key, field in value.items() if key not in IDEMPOTENCY_KEYS)
        return {key: fixture.existing.get(key) or use_existing_ids(field, fixture) for key, field in fields}
    return value


def resolve_references(schema: Any, components: dict[str, Any]) -> Any:
    if not isinstance(schema, dict):
        return schema
    if "$ref" in schema:
        return resolve_references(components[schema["$ref"].rpartition("/")[2]], components)
    return {key: resolve_references(value, components) for key, value in schema.items()}


def allow_other_spellings(schema: dict[str, Any]) -> dict[str, Any]:
    """Widens a request schema by the spellings that "The OpenAPI document" in docs/protocol/http.md also accepts."""
    null, digits = {"type": "null"}, {"type": "string", "pattern": r"^\+?[0-9]+$"}
    if schema["type"] == "object":
        fields = {key: {"anyOf": [allow_other_spellings(field), null]} for key, field in schema["properties"].items()}
        return schema | {"properties": fields, "additionalProperties": null}
    if schema["type"] == "array":
        return schema | {"items": allow_other_spellings(schema["items"])}
    if schema["type"] == "integer":
        return {"anyOf": [schema, digits]}
    if schema.get("pattern") == "^[0-9]{1,20}$":
        return {"anyOf": [{"type": "integer", "minimum": 0, "maximum": 2**64 - 1}, digits]}
    if schema.get("pattern") == "^[0-9a-f]{32}$":
        return {"type": "string", "pattern": "^([0-9a-fA-F]{32}|[0-9a-fA-F-]{36})?$"}
    return schema
