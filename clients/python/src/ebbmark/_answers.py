"""Interprets an HTTP response: the server's JSON, its error document, or the error page of a proxy."""

import json
from typing import Any

from ._address import Address
from ._errors import Issue, QueueError, ServerUnreachableError, queue_error
from ._http_parser import Answer

_PROXY_REFUSALS = {
    400: "invalid-input",
    401: "unauthenticated",
    403: "forbidden",
    407: "unauthenticated",
    413: "body-too-large",
    414: "headers-too-large",
    429: "rate-limited",
    431: "headers-too-large",
}
"""The error code for each status of a proxy. Other statuses count as outages, such as a 404 during a deployment."""
_WORKER_REFUSALS = {413: "body-too-large"}
"""Replaces `_PROXY_REFUSALS` for the calls of workers, so that they retry after all other statuses.

Otherwise one 403 from a firewall would end a worker, or turn its finished tasks into dead letters.
"""
_FIELDS = {"/v1/tasks": "tasks", "/v1/leases": "tasks", "/v1/leases/settle": "ack", "/v1/leases/watch": "ended"}
"""By path, a field that the server's answer always has. A gateway's maintenance page can be JSON with status 200."""


def content_of(answer: Answer, address: Address, path: str) -> Any:
    """The JSON value of a successful answer; None if it is empty. Raises QueueError or ServerUnreachableError."""
    content = _json_of(answer.body)
    if answer.status < 300 and _is_own(answer, content, path):
        return content
    if error := _problem_of(content):
        raise error
    if code := (_WORKER_REFUSALS if path.startswith("/v1/leases") else _PROXY_REFUSALS).get(answer.status):
        raise queue_error(code, f"A proxy in front of {address} refused the call with status {answer.status}")
    may_have_arrived = not 300 <= answer.status < 500
    raise ServerUnreachableError(str(address), f"answered {answer.status}, and not as Ebbmark does", may_have_arrived)


def _is_own(answer: Answer, content: Any, path: str) -> bool:
    if field := _FIELDS.get(path):
        return isinstance(content, dict) and field in content
    return content is not None or not answer.body


def _problem_of(content: Any) -> QueueError | None:
    try:
        if content["type"] != f"/docs/errors#{content['code']}":
            return None  # Only `type` identifies Ebbmark: errors of gateways have a `code` and a `detail` too.
        issues = [Issue(one["path"], one["message"], one.get("code")) for one in content.get("errors", [])]
        return queue_error(content["code"], content["detail"], issues)
    except AttributeError, KeyError, TypeError:
        return None


def _json_of(body: bytes) -> Any:
    try:
        return json.loads(body.decode())
    except ValueError:
        return None
