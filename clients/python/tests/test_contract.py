"""The client keeps in step with the server: with its table of operations, and with its OpenAPI document."""

import inspect
import re
import subprocess
from pathlib import Path
from typing import Any

import pytest
from support import PATIENCE, REPOSITORY, Server

import ebbmark
from ebbmark import AsyncClient, Client, PublishOptions, Subscriber
from ebbmark._base import SubscriberOptions

BATCHED = {"enqueueMany", "lease", "presence", "settle", "watchLeases"}
"""Publishers and subscribers make these calls."""
UNUSED = {"enqueue", "backup", "health", "ready", "metrics", "errors", "status"}
"""`enqueueMany` does the work of `enqueue`. The others are routes for the tools that run a server."""


def python_name(name: str) -> str:
    if name == "leaseMs":
        return "lease_time"
    return re.sub(r"[A-Z]", lambda letter: f"_{letter[0].lower()}", re.sub(r"(Ms|Base64)$", "", name))


@pytest.fixture(scope="module")
def document(server: Server) -> Any:
    return server.call("GET", "/docs/json")


def test_generated_files_follow_the_table_of_operations(tmp_path: Path) -> None:
    command = ["npm", "run", "--silent", "generate:python", "--", str(tmp_path)]
    subprocess.run(command, check=True, cwd=REPOSITORY, timeout=PATIENCE)
    package = Path(ebbmark.__file__).parent
    generated = sorted(tmp_path.iterdir())
    stale = [path.name for path in generated if path.read_text() != (package / path.name).read_text()]
    assert generated and not stale, "the API has changed; run `npm run generate:python`"


def test_each_operation_has_a_method_or_is_listed(document: Any) -> None:
    operations = {operation["operationId"] for path in document["paths"].values() for operation in path.values()}
    assert BATCHED | UNUSED <= operations
    for client in (Client, AsyncClient):
        assert [name for name in operations - BATCHED - UNUSED if not hasattr(client, python_name(name))] == []


def test_each_field_has_an_option(document: Any) -> None:
    task = document["components"]["schemas"]["TaskInput"]["properties"]
    assert set(map(python_name, task)) == {"payload", *PublishOptions.__annotations__}
    lease = document["paths"]["/v1/leases"]["post"]["requestBody"]["content"]["application/json"]["schema"]
    options = set(SubscriberOptions.__annotations__)
    assert options == set(inspect.signature(Subscriber.__init__).parameters) - {"self", "client", "topics"}
    fields = set(lease["properties"]) - {"topics", "waitMs", "max", "ahead", "runsSuspect"}
    assert set(map(python_name, fields)) == options - {"prefetch", "return_after", "max_run"}


def test_both_clients_have_the_same_methods() -> None:
    for name in ("Client", "Publisher", "PublishedTask", "Subscriber", "Task"):
        plain, twin = (
            {one for one in dir(getattr(ebbmark, kind)) if not one.startswith("_")} for kind in (name, f"Async{name}")
        )
        assert plain == twin


def test_public_signatures_resolve_at_run_time() -> None:
    """`inspect.signature` evaluates annotations, so it raises NameError for an import under `TYPE_CHECKING`."""
    for kind in filter(inspect.isclass, (getattr(ebbmark, name) for name in ebbmark.__all__)):
        for _, method in inspect.getmembers(kind, inspect.isfunction):
            inspect.signature(method)
