"""Records conversations of real clients and servers into ../recordings, and applies each refusal to them.

    cargo build -p ferret-analysis --example record
    pip install 'psycopg[binary]' psycopg2-binary asyncpg redis requests; npm install pg ioredis mysql2
    NODE_PATH=node_modules python record.py target/debug/examples/record [FOLDER]

Run it as an ordinary user. PATH needs initdb, postgres, redis-server, mariadbd, and MySQL's mysqld and mysql.
"""

import asyncio
import contextlib
import http.server
import socket
import subprocess
import sys
import tempfile
import threading
import time
import uuid
from pathlib import Path

import asyncpg
import psycopg
import psycopg2
import redis
import requests

HERE = Path(__file__).parent
RECORDINGS = Path(sys.argv[2]) if len(sys.argv) > 2 else HERE.parent / "recordings"
HOST = "127.0.0.1"
TOKEN = uuid.UUID("0b9f6a52-7c1e-4d3a-9e55-2f8c41d7a6b0")
PASSWORD = "not-a-secret"


@contextlib.contextmanager
def server(*command):
    """Runs a server on a free port, which replaces PORT in the command."""
    with socket.create_server((HOST, 0)) as probe:
        port = probe.getsockname()[1]
    process = subprocess.Popen([word.replace("PORT", str(port)) for word in command], stdout=subprocess.DEVNULL)
    try:
        # mysqld opens and closes its port once before it is ready.
        accepted = 0
        while accepted < 4:
            assert process.poll() is None, f"{command[0]} has exited"
            time.sleep(0.3)
            with socket.socket() as probe:
                accepted = accepted + 1 if probe.connect_ex((HOST, port)) == 0 else 0
        yield port
    finally:
        process.terminate()
        process.wait()


@contextlib.contextmanager
def recorded(name, server_port):
    """Gives the port of a relay for one connection."""
    relay = subprocess.Popen([sys.argv[1], str(server_port), RECORDINGS / f"{name}.txt"], stdout=subprocess.PIPE)
    try:
        yield int(relay.stdout.readline())
        assert relay.wait(timeout=10) == 0
        print("recorded", name)
    finally:
        relay.kill()


@contextlib.contextmanager
def raises(error_type):
    try:
        yield
    except error_type:
        return
    raise AssertionError(f"expected {error_type}")


def node(client, name, server_port):
    with recorded(name, server_port) as port:
        subprocess.run(["node", HERE / "clients.cjs", client, str(port), str(server_port)], check=True, timeout=30)


def with_psycopg(address):
    connection = psycopg.connect(address)
    connection.execute("SELECT 1")
    connection.execute("INSERT INTO orders VALUES (%s, %s, %s)", ["order-3", 70001, TOKEN])
    connection.commit()
    for amount in [5, 6]:
        connection.execute("UPDATE orders SET total = total + %s WHERE id = %s", [amount, "order-3"], prepare=True)
    with raises(psycopg.errors.DeadlockDetected):
        connection.execute("UPDATE orders SET total = 0 WHERE id <> %s", ["refuse-deadlock"])
    assert connection.info.transaction_status == psycopg.pq.TransactionStatus.INERROR
    connection.commit()
    connection.autocommit = True
    assert connection.execute("SELECT total FROM orders").fetchall() == [(70001,)]
    with connection.pipeline():
        connection.execute("INSERT INTO orders VALUES (%s)", ["order-4"])
        connection.execute("SELECT id FROM orders").fetchall()
    with raises(psycopg.errors.UniqueViolation), connection.pipeline():
        for order in ["order-5", "order-3", "order-6", "order-7"]:
            connection.execute("INSERT INTO orders VALUES (%s)", [order])
    with connection.cursor().copy("COPY orders (id) FROM STDIN") as copy:
        copy.write_row(["order-8"])
    connection.execute("LISTEN shipped")
    connection.execute("NOTIFY shipped, 'order-8'")
    with raises(psycopg.errors.AdminShutdown):
        connection.execute("DELETE FROM orders WHERE id <> %s", ["refuse-shutdown"])
    connection.close()


def with_psycopg2(address):
    connection = psycopg2.connect(address)
    cursor = connection.cursor()
    cursor.execute("INSERT INTO orders VALUES (%s, %s) ON CONFLICT DO NOTHING", ["order-3", -1])
    cursor.execute('SAVEPOINT "s1402_x1"')
    with raises(psycopg2.errors.DeadlockDetected):
        cursor.execute("SELECT * FROM orders WHERE id IN %s FOR UPDATE", [("order-3", "refuse-deadlock")])
    cursor.execute('ROLLBACK TO SAVEPOINT "s1402_x1"')
    with connection.cursor("_django_curs_1402_1") as named:
        named.execute("SELECT id FROM orders")
        named.fetchall()
    connection.commit()
    cursor.execute("DELETE FROM orders")
    # psycopg2 reports a lost connection without its SQLSTATE.
    with raises(psycopg2.OperationalError):
        cursor.execute("SELECT 'refuse-shutdown' FROM orders")
    connection.close()


async def with_asyncpg(address):
    connection = await asyncpg.connect(address)
    async with connection.transaction():
        await connection.execute("UPDATE orders SET total = $1, token = $2 WHERE id = $3", 70001, TOKEN, "order-3")
        async for _ in connection.cursor("SELECT id FROM orders", prefetch=2):
            pass
    await connection.executemany("INSERT INTO orders VALUES ($1)", [["order-9"], ["order-10"]])
    with raises(asyncpg.UndefinedTableError):
        await connection.fetch("SELECT * FROM missing")
    await connection.copy_records_to_table("orders", records=[["order-11"]], columns=["id"])
    with raises(asyncpg.DeadlockDetectedError):
        await connection.execute("DELETE FROM orders WHERE id <> $1", "refuse-deadlock")
    await connection.execute("DELETE FROM orders WHERE id <> $1", "order-3")
    # So does asyncpg.
    with raises((asyncpg.AdminShutdownError, asyncpg.ConnectionDoesNotExistError)):
        await connection.execute("DELETE FROM orders WHERE id <> $1", "refuse-shutdown")
    connection.terminate()


def record_postgres(folder):
    (folder / "password").write_text(PASSWORD)
    options = ["--no-sync", "--auth=scram-sha-256", f"--pwfile={folder}/password", "--username=shop", "-EUTF8"]
    subprocess.run(["initdb", *options, folder / "pg"], check=True, stdout=subprocess.DEVNULL)
    with server("postgres", "-D", f"{folder}/pg", "-h", HOST, "-p", "PORT", "-k", "") as server_port:

        def address(port):
            return f"postgresql://shop:{PASSWORD}@{HOST}:{port}/postgres"

        with psycopg.connect(address(server_port), autocommit=True) as direct:
            direct.execute("CREATE TABLE orders (id text PRIMARY KEY, total int, token uuid)")
            with recorded("psycopg", server_port) as port:
                with_psycopg(address(port))
            with recorded("psycopg2", server_port) as port:
                with_psycopg2(address(port))
            assert direct.execute("SELECT count(*) FROM orders").fetchone() == (3,)
            with recorded("asyncpg", server_port) as port:
                asyncio.run(with_asyncpg(address(port)))
            node("pg", "node-postgres", server_port)
            assert direct.execute("SELECT id, total FROM orders").fetchall() == [("order-3", 70001)]


def with_redis_py(port, version):
    retry = redis.retry.Retry(redis.backoff.NoBackoff(), 0)
    client = redis.Redis(HOST, port, password=PASSWORD, protocol=version, retry=retry)
    client.ping()
    client.setex(f"celery-task-meta-{TOKEN}", 60, '{"order": "order-3"}')
    for _ in range(2):
        client.set(f"lock:order:{version}", "owner", nx=True, ex=60)
    client.pipeline(transaction=False).hset("account:alice", "points", 70001).hgetall("account:alice").execute()
    client.pipeline().incr("count:orders").lpush("jobs", "order-3").execute()
    client.register_script("return redis.call('del', KEYS[1])")(keys=[f"lock:order:{version}"])
    subscriber = client.pubsub()
    subscriber.subscribe("shipped", "paid")
    subscriber.psubscribe("order.*")
    for _ in range(3):
        subscriber.get_message(timeout=5)
    yield
    assert subscriber.get_message(timeout=5)["data"] == b"order-3"
    subscriber.ping()
    subscriber.unsubscribe()
    subscriber.punsubscribe()
    for _ in range(4):
        subscriber.get_message(timeout=1)
    connection = subscriber.connection
    connection.send_command("SET", "refused", "refuse-loading")
    with raises(redis.BusyLoadingError):
        connection.read_response()
    subscriber.close()


def record_redis():
    with server(
        "redis-server", "--bind", HOST, "--port", "PORT", "--save", "", "--requirepass", PASSWORD
    ) as server_port:
        direct = redis.Redis(HOST, server_port, password=PASSWORD, protocol=2)
        for version in [2, 3]:
            with recorded(f"redis-py-resp{version}", server_port) as port:
                for _ in with_redis_py(port, version):
                    direct.publish("paid", "order-3")
        node("ioredis", "ioredis", server_port)
        assert not direct.exists("refused")


def record_mysql(folder):
    common = [f"--bind-address={HOST}", "--port=PORT", f"--socket={folder}/socket", "--innodb-buffer-pool-size=16M"]
    (folder / "mariadb").mkdir()
    with server(
        "mariadbd", "--no-defaults", f"--datadir={folder}/mariadb", "--skip-grant-tables", *common
    ) as server_port:
        node("mysql2", "mysql2-mariadb", server_port)
    mysqld = ["mysqld", "--no-defaults", f"--datadir={folder}/mysql"]
    subprocess.run([*mysqld, "--initialize-insecure"], check=True)
    with server(*mysqld, "--mysqlx=OFF", "--local-infile", *common) as server_port:
        node("mysql2", "mysql2-mysql", server_port)
        # MySQL's own client uses DEPRECATE_EOF and query attributes.
        (folder / "rows").write_text("order-7\t1\n")
        script = """query_attributes trace abc;
            SELECT * FROM orders WHERE id = 'order-3' AND total <> 70001;
            LOAD DATA LOCAL INFILE 'rows' INTO TABLE orders;
            CALL report();
            DELETE FROM orders WHERE id <> 'refuse-deadlock';
            SELECT * FROM orders;"""
        with recorded("mysql-client", server_port) as port:
            options = [f"-h{HOST}", f"-P{port}", "-uroot", "--ssl-mode=DISABLED", "--local-infile", "--force", "shop"]
            command = ["mysql", "--no-defaults", "--commands", *options]
            result = subprocess.run(command, input=script, text=True, capture_output=True, cwd=folder, check=False)
            assert "ERROR 1213" in result.stderr and "1064" not in result.stderr and "order-7" in result.stdout, result


class Payments(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def respond(self):
        assert "refuse" not in self.path
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        while "Transfer-Encoding" in self.headers and self.rfile.readline() != b"0\r\n":
            pass
        if "Transfer-Encoding" in self.headers:
            self.rfile.readline()
        responses = {
            "GET": b"200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n",
            "HEAD": b"200 OK\r\nContent-Length: 2\r\n\r\n",
            "POST": b"201 Created\r\nContent-Length: 2\r\n\r\n{}",
            "PUT": b"204 No Content\r\n\r\n",
        }
        self.wfile.write(b"HTTP/1.1 " + responses[self.command])

    do_GET = do_HEAD = do_POST = do_PUT = respond


def record_http():
    with http.server.ThreadingHTTPServer((HOST, 0), Payments) as payments:
        threading.Thread(target=payments.serve_forever, daemon=True).start()
        for error, status in [("unavailable", 503), ("toomanyrequests", 429)]:
            with recorded(f"requests-{status}", payments.server_port) as port, requests.Session() as session:
                session.trust_env = False
                base = f"http://{HOST}:{port}"
                if status == 503:
                    session.get(f"{base}/health")
                    session.head(f"{base}/orders/order-3?expand=items")
                    headers = {"Idempotency-Key": str(TOKEN), "Authorization": f"Bearer {PASSWORD}"}
                    session.post(f"{base}/v1/charges", json={"order": "order-3", "amount": 70001}, headers=headers)
                    session.put(f"{base}/orders/{TOKEN}/tracking", data=iter([b"ord", b"er-3"]))
                response = session.post(f"{base}/v1/charges?test=refuse-{error}", data={"order": "order-3"})
                assert (response.status_code, response.headers["Retry-After"]) == (status, "1")


with tempfile.TemporaryDirectory() as temporary:
    record_http()
    record_redis()
    record_postgres(Path(temporary))
    record_mysql(Path(temporary))
