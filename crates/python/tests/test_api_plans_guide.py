"""Runs the guide "API plans" on three nodes, with a crash and the end of a month, behind FastAPI and behind nginx.

The guide's commands run in one shell, in network and process namespaces of their own. They can therefore use the
documented ports, and their background processes end with the shell.
"""

from __future__ import annotations

import csv
import json
import os
import re
import shutil
import subprocess
import sys
import time
from datetime import datetime, timezone
from pathlib import Path

import pytest
from processes import BINARY

REPOSITORY = Path(__file__).parents[3]
GUIDE = (REPOSITORY / "docs/guides/api-plans.md").read_text()
NAMESPACES = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]

#: Half a day before the end of Ann's month.
START = datetime(2027, 2, 14, 12, tzinfo=timezone.utc)
HOUR_SECONDS = 3600

PRELUDE = r"""
set -eEuo pipefail
trap 'echo "failed: $BASH_COMMAND"' ERR
exec 2>&1
ip link set lo up

declare -A pids
start() {
    for n in "$@"; do
        LD_PRELOAD=$FAKETIME_LIBRARY tollgate serve --config node.yaml --data "plans-data${n#1}" --node $n \
            --http 127.0.0.1:$((8079 + n)) --peer 127.0.0.1:910$n \
            --nodes 1=127.0.0.1:9101,2=127.0.0.1:9102,3=127.0.0.1:9103 >> node-$n.log 2>&1 &
        pids[$n]=$!
    done
    for n in "$@"; do
        until tollgate health --ready --url http://127.0.0.1:$((8079 + n)) &> /dev/null; do sleep 0.2; done
    done
}
crash() {
    for n in "$@"; do kill -9 ${pids[$n]}; done
    for n in "$@"; do wait ${pids[$n]} || true; done
}
# A report commits what its node has counted, which a crash could otherwise lose.
report() {
    for n in "$@"; do tollgate usage monthly --url http://127.0.0.1:$((8079 + n)) > /dev/null; done
}
call() {
    curl -s -o /dev/null -w '%{http_code} %header{retry-after}\n' "$@"
}
ann() {
    call -H 'X-Api-Key: key-of-ann' "$@" http://127.0.0.1:8000/search
}
used() {
    tollgate buckets get monthly --label customer=$1 --json | jq .used
}
"""

NGINX = """
sed -i "s/Tollgate-Token \\"\\"/Tollgate-Token $APP_TOKEN/" tollgate.conf
python upstream.py 2> upstream.log &
nginx -p . -c nginx.conf -e nginx.log &
until curl -sf -o /dev/null http://127.0.0.1:3000 && curl -s -o /dev/null http://127.0.0.1:8000; do sleep 0.2; done
"""

NGINX_CONF = """
daemon off;
master_process off;
pid nginx.pid;
events {}
http {
    access_log off;
    client_body_temp_path temp; proxy_temp_path temp; fastcgi_temp_path temp; uwsgi_temp_path temp; scgi_temp_path temp;
    include tollgate.conf;
}
"""

UPSTREAM = """
from http.server import BaseHTTPRequestHandler, HTTPServer

class Application(BaseHTTPRequestHandler):
    def do_GET(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.send_response(200)
        self.end_headers()
    do_POST = do_GET

HTTPServer(("127.0.0.1", 3000), Application).serve_forever()
"""

#: Runs while Ann's quota is used up.
FORGERY = """
forged=(-H 'X-Plan: pro' -H 'X-Customer: eve' -H 'X-Billing-Day: 14')
ann "${forged[@]}" > forged-plan
call "${forged[@]}" http://127.0.0.1:8000/search > forged-customer
curl -s -o /dev/null "${forged[@]}" -d '{"user": "eve"}' http://127.0.0.1:8000/login
used eve > used-by-eve
"""

#: Runs while Ann's logins are blocked.
CRASH = """
report 1 2 3
crash 3
ann > without-a-node
report 1 2
crash 1 2
start 1 2 3
tollgate cluster wait
call -d '{"user": "ann"}' http://127.0.0.1:8000/login > login-after-crash
tollgate buckets grant monthly 500 --label customer=ann --id INV-1042 > repeated-grant
"""

NEXT_MONTH = """
call -d '{"user": "ann"}' http://127.0.0.1:8000/login > login-after-reset
tollgate usage monthly --label customer=bob --token $ANN_TOKEN &> foreign-usage || true
tollgate limits --json > limits.json

mv tomorrow clock
until [ "$(used ann)" = 0 ]; do sleep 0.5; done
ann > next-month
tollgate buckets get monthly --label customer=ann --json > bucket.json
tollgate acquire search --cost 999 --label customer=ann --label billing_day=15
ann > next-denial
until [ "$(grep -c '100 percent' warnings.log)" -ge 2 ]; do sleep 0.5; done
report 1 2 3
tollgate usage monthly --by day --csv > days.csv
"""


def blocks(language: str) -> list[str]:
    return re.findall(rf"```{language}\n(.*?)```", GUIDE, re.DOTALL)


def replaced(text: str, old: str, new: str) -> str:
    assert text.count(old) == 1, f"{old!r} occurs {text.count(old)} times"
    return text.replace(old, new)


def inserted(text: str, *, before: str, lines: str) -> str:
    return replaced(text, before, lines + before)


def nginx_configuration() -> str:
    """Adds each part of the guide's snippet to the example, where its comment says."""
    configuration = (REPOSITORY / "deploy/nginx/tollgate.conf").read_text()
    (snippet,) = blocks("nginx")
    for where, block, lines in re.findall(r"# (Above|In) `(.*)`:\n((?:.+\n)+)", snippet):
        opening = f"{block} {{\n"
        configuration = replaced(configuration, opening, lines + opening if where == "Above" else opening + lines)
    return configuration


def behind_nginx(script: str, folder: Path) -> str:
    """Follows the guide's instructions for nginx instead of those for FastAPI."""
    for name, text in {
        "tollgate.conf": nginx_configuration(),
        "nginx.conf": NGINX_CONF,
        "upstream.py": UPSTREAM,
    }.items():
        (folder / name).write_text(text)

    (fastapi,) = (block for block in blocks("sh") if "uvicorn" in block)
    (selection,), (label,) = (re.findall(pattern, GUIDE) for pattern in ("`(match: {path.*?)`", "`(--label ip=.*?)`"))
    script = replaced(script, fastapi, NGINX)
    script = replaced(script, "match: {endpoint: /login}, by: user", selection)
    return replaced(script, "--label user=ann", label)


def guide_script() -> str:
    """Returns the guide's commands for three nodes, with this test's steps between them."""
    script = "".join(blocks("sh"))
    script = replaced(script, "tollgate serve --config node.yaml > node.log 2>&1 &\n", "start 1 2 3\n")
    script = inserted(script, before="tollgate buckets get monthly", lines=FORGERY)

    # A bucket cannot be reset in the first seconds after a failover.
    (reset,) = re.findall(r"tollgate buckets reset \S+ --label \S+", script)
    script = replaced(script, reset, f"{CRASH}until {reset}; do sleep 0.5; done")
    return PRELUDE + script + NEXT_MONTH


def run(script: str, folder: Path) -> str:
    """Runs a script whose nodes begin at `START`. Moving the file `tomorrow` to `clock` advances them by a day."""
    library = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), None)
    if library is None or not all(map(shutil.which, ("unshare", "ip", "jq"))):
        pytest.skip("libfaketime, iproute2 and jq")
    if subprocess.run([*NAMESPACES, "true"], capture_output=True, check=False).returncode != 0:
        pytest.skip("root, to create namespaces")

    step_seconds = round(START.timestamp() - time.time())
    (folder / "clock").write_text(f"{step_seconds:+}\n")
    (folder / "tomorrow").write_text(f"{step_seconds + 24 * HOUR_SECONDS:+}\n")
    (folder / "tollgate").symlink_to(Path(shutil.which(BINARY) or BINARY).resolve())
    environment = {
        "PATH": os.pathsep.join([str(folder), str(Path(sys.executable).parent), os.environ["PATH"]]),
        "XDG_STATE_HOME": str(folder),
        # Other tests may saturate the machine, and a late decision would be a 503.
        "TOLLGATE_CLUSTER__DEADLINE": "10s",
        "FAKETIME_LIBRARY": str(library),
        "FAKETIME_TIMESTAMP_FILE": str(folder / "clock"),
        "FAKETIME_CACHE_DURATION": "1",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
    }

    command = ["timeout", "--signal=KILL", "300", *NAMESPACES, "bash", "-c", script]
    result = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


def response(file: Path, unit_seconds: int = 1) -> tuple[int, int]:
    """Reads the status of a call, and its `Retry-After` rounded to a unit."""
    status, *retry_after = map(int, file.read_text().split())
    return status, round(sum(retry_after) / unit_seconds)


@pytest.mark.parametrize("front", ["fastapi", "nginx"])
def test_the_guide_holds_through_a_crash_and_the_end_of_a_month(front: str, tmp_path: Path) -> None:
    if front == "nginx" and not shutil.which("nginx"):
        pytest.skip("the program nginx")
    output = run(behind_nginx(guide_script(), tmp_path) if front == "nginx" else guide_script(), tmp_path)

    assert re.search(r"^200 \n429 \d+$", output, re.MULTILINE), output
    assert "login 200\n" * 5 + "login 429\n" in output
    for shown in ("99000/100000", "granted 500; 500 of 1500 left", "would delete experiment"):
        assert shown in output
    assert re.search(r"bob +app +10250 +0 +250", output), output
    limits = json.loads((tmp_path / "limits.json").read_text())["limits"]
    assert [limit["name"] for limit in limits] == ["included", "login", "monthly"]

    # A visitor chooses no label, and a customer reads no other's usage.
    assert response(tmp_path / "forged-plan", HOUR_SECONDS) == (429, 12)
    assert response(tmp_path / "forged-customer") == (401, 0)
    assert (tmp_path / "used-by-eve").read_text() == "0\n"
    assert "bound" in (tmp_path / "foreign-usage").read_text()

    # A crash keeps the usage, the credits with their ID, and the block.
    assert response(tmp_path / "without-a-node") == (200, 0)
    assert (tmp_path / "repeated-grant").read_text().startswith("this ID has already granted its credits; 499 of 1500")
    assert response(tmp_path / "login-after-crash", 15 * 60) == (429, 1)
    assert response(tmp_path / "login-after-reset") == (200, 0)

    # The next month has a full quota without the credits, and warnings of its own.
    bucket = json.loads((tmp_path / "bucket.json").read_text())
    assert (bucket["limit"], bucket["used"], bucket["credits"]) == (1000, 1, 0)
    assert response(tmp_path / "next-denial", 12 * HOUR_SECONDS) == (429, 55)
    (warnings,) = (block for block in blocks("text") if "percent" in block)
    assert (tmp_path / "warnings.log").read_text() == warnings * 2
    days = csv.DictReader((tmp_path / "days.csv").read_text().splitlines())
    assert [(day["customer"], day["day"], day["allowed"], day["denied"]) for day in days] == [
        ("ann", "2027-02-14", "1001", "2"),
        ("ann", "2027-02-15", "1000", "1"),
        ("bob", "2027-02-14", "10250", "0"),
    ]
