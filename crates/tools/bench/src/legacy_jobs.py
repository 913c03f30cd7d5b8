"""Models the legacy batch service: batches in PostgreSQL, tasks in RabbitMQ, counts in Redis, and Celery workers.

Arguments: an empty folder, the provider's address, messages and rounds. Prints a line of JSON for each round.
"""

import contextlib
import json
import os
import pathlib
import shutil
import signal
import socket
import subprocess
import sys
import time
import uuid

import psycopg2
import psycopg2.extras
import redis
import requests
from celery import Celery

app = Celery("legacy_jobs", broker=os.environ.get("PEER_BROKER"))
app.conf.update(task_acks_late=True, task_ignore_result=True, worker_hijack_root_logger=False)
opened = {}


def of_process(name, make):
    """Returns a resource that each worker process opens once."""
    if name not in opened:
        opened[name] = make()
    return opened[name]


def database():
    connection = psycopg2.connect(os.environ["PEER_DATABASE"])
    connection.autocommit = True
    return connection


@app.task(name="process_message")
def process_message(message):
    cursor = of_process("database", database).cursor()
    counts = of_process("redis", lambda: redis.Redis(port=int(os.environ["PEER_REDIS"])))
    cursor.execute("UPDATE message SET status = 'processing' WHERE id = %s RETURNING batch, prompt", (message,))
    batch, prompt = cursor.fetchone()
    body = {"model": "example", "messages": [{"role": "user", "content": prompt}]}
    answer = of_process("http", requests.Session).post(os.environ["PEER_PROVIDER"] + "/v1/chat/completions", json=body)
    result = answer.json()["choices"][0]["message"]["content"]
    cursor.execute("UPDATE message SET status = 'completed', result = %s WHERE id = %s", (result, message))
    counts.hincrby(batch, "res.count", 1)


def port():
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        return free.getsockname()[1]


def wait(is_there):
    for _ in range(600):
        with contextlib.suppress(Exception):
            if is_there():
                return
        time.sleep(0.1)
    raise SystemExit("timed out waiting for a server to start")


def cpu_seconds():
    """Returns the CPU time of this process and its descendants, including those that have exited."""
    fields = {}
    for path in pathlib.Path("/proc").glob("[0-9]*"):
        try:
            text = (path / "stat").read_text()
        except OSError:
            continue
        rest = text.rpartition(")")[2].split()
        fields[int(path.name)] = (int(rest[1]), sum(map(int, rest[11:15])))
    below, ticks = [os.getpid()], 0
    while below:
        process = below.pop()
        ticks += fields[process][1]
        below += [child for child, (parent, _) in fields.items() if parent == process]
    return ticks / os.sysconf("SC_CLK_TCK")


def start(folder, provider):
    ports = {name: port() for name in ["postgres", "rabbitmq", "distribution", "epmd", "redis"]}
    binaries = max(pathlib.Path("/usr/lib").glob("postgresql/*/bin"))
    as_user = {}
    if os.geteuid() == 0:
        # PostgreSQL refuses to be run by root.
        as_user = {"user": "postgres", "group": "postgres"}
        shutil.chown(folder, "postgres", "postgres")
        folder.chmod(0o755)
    data, quiet = folder / "postgres", {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    subprocess.run(
        [f"{binaries}/initdb", "-A", "trust", "-U", "peer", "-D", data], check=True, cwd=folder, **quiet, **as_user
    )
    postgres = [f"{binaries}/postgres", "-D", data, "-p", str(ports["postgres"]), "-k", folder]
    servers = [subprocess.Popen(postgres, cwd=folder, **quiet, **as_user)]
    os.environ["PEER_DATABASE"] = f"host=127.0.0.1 port={ports['postgres']} user=peer dbname=postgres"
    wait(database)

    home = folder / "rabbitmq"
    home.mkdir(mode=0o700) if not as_user else subprocess.run(["mkdir", home], check=True)
    (home / "plugins").write_text("[].")
    rabbitmq = {
        "HOME": home,
        "ERL_EPMD_ADDRESS": "127.0.0.1",
        "ERL_EPMD_PORT": str(ports["epmd"]),
        "RABBITMQ_NODENAME": "peer@localhost",
        "RABBITMQ_NODE_IP_ADDRESS": "127.0.0.1",
        "RABBITMQ_NODE_PORT": str(ports["rabbitmq"]),
        "RABBITMQ_DIST_PORT": str(ports["distribution"]),
        "RABBITMQ_MNESIA_BASE": home,
        "RABBITMQ_LOG_BASE": home,
        "RABBITMQ_ENABLED_PLUGINS_FILE": home / "plugins",
        "RABBITMQ_CONF_ENV_FILE": "/dev/null",
    }
    program = max(pathlib.Path("/usr/lib").glob("rabbitmq/lib/rabbitmq_server-*/sbin/rabbitmq-server"))
    rabbitmq = os.environ | {name: str(value) for name, value in rabbitmq.items()}
    epmd = subprocess.Popen(["epmd", "-port", str(ports["epmd"]), "-address", "127.0.0.1"], **quiet)
    servers += [epmd, subprocess.Popen([program], env=rabbitmq, **quiet)]
    redis_command = ["redis-server", "--bind", "127.0.0.1", "--port", str(ports["redis"]), "--save", ""]
    servers.append(subprocess.Popen(redis_command, cwd=home, **quiet))
    wait(lambda: socket.create_connection(("127.0.0.1", ports["rabbitmq"])))

    os.environ["PEER_BROKER"] = app.conf.broker_url = f"amqp://guest@127.0.0.1:{ports['rabbitmq']}//"
    os.environ |= {"PEER_PROVIDER": provider, "PEER_REDIS": str(ports["redis"])}
    here = pathlib.Path(__file__).parent
    worker = [sys.executable, "-m", "celery", "-A", "legacy_jobs", "worker", "-c", "8", "-l", "ERROR"]
    servers.append(subprocess.Popen(worker, cwd=here, env=os.environ | {"PYTHONDONTWRITEBYTECODE": "1"}, **quiet))
    return servers


def run(messages, counts):
    began, used = time.monotonic(), cpu_seconds()
    connection, batch = of_process("database", database), str(uuid.uuid4())
    connection.autocommit = False
    rows = [(str(uuid.uuid4()), batch, "x" * 1000) for _ in range(messages)]
    with connection.cursor() as cursor:
        statement = "INSERT INTO message (id, batch, prompt, status) VALUES %s"
        psycopg2.extras.execute_values(cursor, statement, rows, template="(%s, %s, %s, 'pending')")
    connection.commit()
    counts.hset(batch, mapping={"req.count": messages, "res.count": 0})
    for message, _, _ in rows:
        process_message.delay(message)
    while int(counts.hget(batch, "res.count")) < messages:
        time.sleep(0.05)
    return {"messages": messages, "seconds": time.monotonic() - began, "cpu_seconds": cpu_seconds() - used}


def main():
    folder, provider, messages, rounds = sys.argv[1:]
    servers = start(pathlib.Path(folder), provider)
    try:
        with database().cursor() as cursor:
            cursor.execute(
                "CREATE TABLE message (id uuid PRIMARY KEY, batch uuid, prompt text, status text, result text)"
            )
        counts = redis.Redis(port=int(os.environ["PEER_REDIS"]))
        run(100, counts)
        for _ in range(int(rounds)):
            print(json.dumps(run(int(messages), counts)), flush=True)
    finally:
        for server in reversed(servers):
            # On SIGTERM, PostgreSQL would wait for its clients to disconnect.
            server.send_signal(signal.SIGINT if server is servers[0] else signal.SIGTERM)
        for server in reversed(servers):
            server.wait(30)


if __name__ == "__main__":
    main()
