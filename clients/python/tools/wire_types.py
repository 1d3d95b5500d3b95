"""Makes src/ebbmark/_wire.pyi from the OpenAPI document of a running server.

python tools/wire_types.py http://127.0.0.1:8080
"""

import json
import subprocess
import sys
import tempfile
import urllib.request
from pathlib import Path
from typing import Any

TARGET = Path(__file__).parent.parent / "src/ebbmark/_wire.pyi"
HEADER = (
    '''"""What the server answers. Made by tools/wire_types.py from the server's OpenAPI document; do not edit."""'''
)


def definitions(document: dict[str, Any]) -> dict[str, Any]:
    """What the client reads, by the names that it uses."""

    def items_of(path: str, status: str, field: str) -> Any:
        answer = document["paths"][path]["post"]["responses"][status]["content"]["application/json"]["schema"]
        return answer["properties"][field]["items"]

    return {
        "Enqueued": items_of("/v1/topics/{topic}/tasks", "201", "tasks"),
        "LeasedTask": items_of("/v1/leases", "200", "tasks"),
        "Problem": document["components"]["schemas"]["Problem"],
        # The same for every kind of settlement.
        "Settled": items_of("/v1/leases/settle", "200", "ack"),
        "Task": document["components"]["schemas"]["Task"],
    }


def generate(url: str) -> str:
    with urllib.request.urlopen(f"{url}/docs/json") as answer:
        document = json.load(answer)
    with tempfile.TemporaryDirectory() as folder:
        source, target = Path(folder, "source.json"), Path(folder, "target.py")
        source.write_text(json.dumps({"$defs": definitions(document)}))
        options = {
            "--input": source,
            "--output": target,
            "--input-file-type": "jsonschema",
            "--output-model-type": "typing.TypedDict",
            "--target-python-version": "3.10",
            "--custom-file-header": HEADER,
            "--formatters": "ruff-format",
        }
        flags = ["--no-use-closed-typed-dict"]
        command = [
            sys.executable,
            "-m",
            "datamodel_code_generator",
            *flags,
            *(str(one) for pair in options.items() for one in pair),
        ]
        subprocess.run(command, check=True)
        return target.read_text()


if __name__ == "__main__":
    TARGET.write_text(generate(sys.argv[1]))
