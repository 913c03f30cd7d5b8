"""Generates the Go and Java clients, compiles them, and runs the guide's examples against a node.

    python check.py DOCUMENT URL

The interpreter needs the package openapi-generator-cli, and `go`, `java` and `javac` must be on the PATH. Nothing is
downloaded: the libraries come from Debian, the generator's own jar, and `stand_ins`.
"""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import urllib.request
from importlib.resources import files
from pathlib import Path

HERE = Path(__file__).resolve().parent
GUIDE = HERE.parents[2] / "docs/guides/other-languages.md"

#: It also contains Jackson, which the library `native` needs, and the nullability annotations.
GENERATOR = str(files("openapi_generator_cli") / "openapi-generator.jar")
JARS = [f"/usr/share/java/{name}.jar" for name in ("geronimo-annotation-1.3-spec", "gson", "okhttp", "okio")]
CLASS_PATH = os.pathsep.join(["classes", *JARS, GENERATOR])

GO_MODULE = """module example
go 1.23.0
require github.com/GIT_USER_ID/GIT_REPO_ID v0.0.0
require gopkg.in/validator.v2 v2.0.1
replace github.com/GIT_USER_ID/GIT_REPO_ID => ./tollgate
replace gopkg.in/validator.v2 => ./validator
"""

#: Two requests, and no refill during the test. `limits.go` and `Limits.java` read it and put it back, so it has a field
#: of each kind that generators struggle with.
LIMIT = {
    "match": {"tier": "basic", "endpoint": ["search", "other"]},
    "except": [{"user": ["1", "2"]}, {"user": "3", "endpoint": "other"}],
    "by": ["user"],
    "algorithm": "token_bucket",
    "rate": 2,
    "per": "1d",
    "slices": {},
}


def run(folder: Path, *command: str) -> str:
    """Returns the output of a command that must succeed."""
    environment = {**os.environ, "GOPROXY": "off", "GOTOOLCHAIN": "local"}
    result = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    assert result.returncode == 0, f"{command[0]} failed in {folder.name}:\n{result.stdout[-2000:]}{result.stderr}"
    return result.stdout


def generate(folder: Path, document: Path, *options: str) -> None:
    """Generates a client into `tollgate` in a new folder."""
    folder.mkdir()
    run(folder, "java", "-jar", GENERATOR, "generate", "-i", str(document), "-o", "tollgate", *options)


def example(language: str, url: str) -> str:
    """Returns the guide's example in a language."""
    (code,) = re.findall(f"```{language}\n(.*?)```", GUIDE.read_text(), re.DOTALL)
    return code.replace("http://127.0.0.1:8080", url)


def compile_java(folder: Path) -> None:
    """Compiles a generated Java client into `classes`."""
    sources = [*folder.glob("tollgate/src/main/**/*.java"), *HERE.glob("stand_ins/*.java")]
    run(folder, "javac", "-encoding", "UTF-8", "-nowarn", "-cp", CLASS_PATH, "-d", "classes", *map(str, sources))


def call(url: str, method: str = "GET", body: object = None) -> bytes:
    """Sends a request that must succeed."""
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(url, data, method=method)  # noqa: S310
    with urllib.request.urlopen(request) as response:  # noqa: S310 - the URL is a local node's
        return response.read()


def check_calls(url: str, folder: Path, acquire: list[str], limits: list[str]) -> None:
    """Runs the guide's example until it is denied, and the program that reads its limit and bucket."""
    limit = f"{url}/v1/limits/basic"
    call(limit, "PUT", LIMIT)
    call(f"{url}/v1/buckets/basic?user=42", "DELETE")
    before = call(limit)

    output = "".join(run(folder, *acquire) for _ in range(3))
    assert re.fullmatch(r"allowed, 1 left\nallowed, 0 left\ndenied, retry in \d+ s\n", output), output

    output = run(folder, *limits, url)
    assert output == "user 42 has 0 of 2\n", output
    assert call(limit) == before, "the limit changed on its way through the client"


def check_go(folder: Path, document: Path, url: str) -> None:
    """Checks the Go client."""
    generate(folder, document, "-g", "go")
    shutil.copytree(HERE / "stand_ins/validator", folder / "validator")
    shutil.copy(HERE / "limits.go", folder)
    (folder / "go.mod").write_text(GO_MODULE)
    (folder / "main.go").write_text(example("go", url))
    check_calls(url, folder, ["go", "run", "main.go"], ["go", "run", "limits.go"])


def check_java(folder: Path, document: Path, url: str) -> None:
    """Checks the Java client with the default library."""
    generate(folder, document, "-g", "java")

    # Debian has OkHttp 3, whose `RequestBody.create` takes the media type first.
    client = folder / "tollgate/src/main/java/org/openapitools/client/ApiClient.java"
    arguments = r"(?<=RequestBody\.create\()([^,]+), (mediaType|.*MediaType\.parse\([^)]*\))"
    client.write_text(re.sub(arguments, r"\2, \1", client.read_text()))
    compile_java(folder)

    (folder / "Example.java").write_text(example("java", url))
    java = ["java", "-cp", CLASS_PATH]
    check_calls(url, folder, [*java, "Example.java"], [*java, str(HERE / "Limits.java")])


def main() -> None:
    """Checks each client."""
    document, url = Path(sys.argv[1]).resolve(), sys.argv[2]
    with tempfile.TemporaryDirectory() as scratch:
        check_go(Path(scratch, "go"), document, url)
        check_java(Path(scratch, "java"), document, url)

        native = Path(scratch, "native")
        generate(native, document, "-g", "java", "--library", "native")
        compile_java(native)


if __name__ == "__main__":
    main()
