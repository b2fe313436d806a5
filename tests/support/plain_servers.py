"""A primary and a replica as an operator runs them: from their own files, on loopback, and without Acked.

`follow` reads the steps from the text of a fix, and fails on a sentence that it does not understand.
"""

import contextlib
import os
import pwd
import re
import secrets
import shlex
import shutil
import signal
import subprocess
import tempfile
import time
from pathlib import Path

import psycopg
import pymysql
import yaml

from nodes.agent.linux.programs import search_path
from nodes.systems import releases
from tests.support.waiting import wait_until

PASSWORD = secrets.token_hex(8)
PORT, API_PORT, ETCD_PORT, PEER_PORT = range(21001, 21005)
PATIENCE_S = 180

_NOBODY = pwd.getpwnam("nobody")
_USER = {"user": _NOBODY.pw_uid, "group": _NOBODY.pw_gid, "extra_groups": []} if os.geteuid() == 0 else {}


@contextlib.contextmanager
def pair(kind, text):
    """Yield a running primary and its replica, which both have `text` in their file."""
    network = f"127.{1 + secrets.randbelow(250)}.{secrets.randbelow(250)}"
    with contextlib.ExitStack() as stack:
        primary, replica = (kind(f"{network}.{number}", stack) for number in (1, 2))
        primary.create(text, None)
        replica.create(text, primary)
        yield primary, replica


def steps(fix):
    """Yield the sentence and the typed lines of each step."""
    for sentence, typed in re.findall(r"^# \d+\. (.*\n(?:# {4}\S.*\n)*)((?:# {8}.*\n)*)", fix, re.MULTILINE):
        yield " ".join(sentence.replace("#", "").split()), [line[1:].strip() for line in typed.splitlines()]


def follow(fix, primary, replica):
    """Do what the comments of a fix say."""
    places = {
        "every node": (replica, primary),
        "each replica": (replica,),
        "one node": (replica,),
        "the primary only": (primary,),
    }
    for sentence, typed in steps(fix):
        where, action = re.fullmatch(r"On (.*?)(?: in turn)?, (.*)", sentence).groups()
        for server in places[where]:
            server.do(action, typed, fix)


class Server:
    """A subclass has `file_name`, `create`, `argv`, `ask` and `shows`."""

    stop_signal = signal.SIGTERM
    ping = "SELECT 1"

    def __init__(self, address, stack):
        self.address, self._stack = address, stack
        # Only its owner can enter pytest's directory, and the servers refuse to run as root.
        self.home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        if _USER:
            shutil.chown(self.home, _USER["user"])
        self.file = self.home / self.file_name
        self._log = stack.enter_context((self.home / "log").open("a"))
        stack.callback(lambda: print(address, (self.home / "log").read_text()[-5000:]))
        newest = max(Path("/usr/lib/postgresql").glob("*/bin"), default="/usr/bin")
        secret = dict.fromkeys(("PGPASSWORD", "REDISCLI_AUTH"), PASSWORD)
        env = {"PATH": f"{search_path()}:{newest}", "HOME": str(self.home), "LANG": "C.UTF-8", **secret}
        self._as_owner = {"cwd": self.home, "env": env, "stderr": self._log, "text": True, **_USER}

    def do(self, action, typed, fix):
        if action.startswith("append this file"):
            self.append(fix + "\n".join(typed))
        elif action.startswith("restart the server"):
            self.stop()
            self.start()
            self.ask(*typed)
        elif action.startswith("run in a shell"):
            self.append(fix, "FILE")
            self.run(*shlex.split(*typed))
        elif action.startswith("run in "):
            self.ask(*typed)
        elif least := re.match(r"repeat this until it shows at least (\d+)", action):
            self.wait(lambda: int(self.ask(*typed)) >= int(least[1]), action)
        else:
            command = re.fullmatch("repeat (.*) until it shows:", action)[1]
            self.wait(lambda: set(typed) <= set(self.ask(command).split()), action)

    def append(self, text, file=None):
        self.run("tee", "-a", file or self.file, stdin=text)

    def run(self, *argv, stdin=""):
        return subprocess.check_output(argv, input=stdin, timeout=PATIENCE_S, **self._as_owner)

    def spawn(self, *argv):
        process = subprocess.Popen(argv, stdout=self._log, **self._as_owner)
        self._stack.callback(self.end, process)
        return process

    def end(self, process):
        process.kill()
        process.wait()

    def start(self):
        self.process = self.spawn(*self.argv())
        self.wait(lambda: self.ask(self.ping), "an answer")

    def stop(self):
        self.process.send_signal(self.stop_signal)
        self.process.wait(PATIENCE_S)

    def wait(self, condition, what):
        def holds():
            assert self.process.poll() is None, f"{self.address} has exited"
            time.sleep(0.1)
            with contextlib.suppress(subprocess.CalledProcessError, psycopg.Error, pymysql.Error):
                return condition()

        wait_until(holds, f"{self.address}: {what}", PATIENCE_S)

    def write(self, numbers):
        self.ask(
            "CREATE TABLE IF NOT EXISTS t (n int PRIMARY KEY)",
            *(f"INSERT INTO t VALUES ({n})" for n in numbers),  # noqa: S608
        )

    def count(self):
        return self.ask("SELECT count(*) FROM t")


class Redis(Server):
    file_name = "redis.conf"
    ping = "DBSIZE"

    def create(self, text, primary):
        self.append(f"replicaof {primary.address} {PORT}\n" if primary else "repl-diskless-sync-delay 0\n")
        self.append(
            f"bind {self.address}\nport {PORT}\nrequirepass {PASSWORD}\nmasterauth {PASSWORD}\n{text}"
        )
        self.start()

    def argv(self):
        return "redis-server", self.file

    def do(self, action, typed, fix):
        if stop := re.search("removed CONFIG, first delete that line, run (.*), and start", action):
            self.file.write_text(self.file.read_text().replace('rename-command CONFIG ""', ""))
            self.ask(stop[1])
            self.process.wait(PATIENCE_S)
            self.start()
        super().do(action, typed, fix)

    def ask(self, *commands):
        client = ("redis-cli", "-e", "-h", self.address, "-p", str(PORT))
        return "".join(self.run(*client, *each.split()) for each in commands)

    def shows(self, name):
        return self.ask(f"CONFIG GET {name}").split()[1]

    def write(self, numbers):
        self.ask(*(f"SET {number} x" for number in numbers))

    def count(self):
        return int(self.ask("DBSIZE"))


class MySQL(Server):
    file_name = "my.cnf"
    link = (
        "CHANGE REPLICATION SOURCE TO source_host = '{}', source_port = {}, source_user = 'me',"
        " source_password = '{}',"
        " source_connect_retry = 1, source_retry_count = 1000, source_auto_position = 1, get_source_public_key = 1"
    )

    def create(self, text, primary):
        directories = f"datadir = {self.home}/data\ntmpdir = {self.home}\nsocket = {self.home}/socket"
        address = f"bind_address = {self.address}\nport = {PORT}\nloose_mysqlx = 0\nskip_name_resolve"
        self.append(f"[mysqld]\nserver_id = {self.address[-1]}\n{directories}\n{address}\n")
        self.append("loose_innodb_redo_log_capacity = 16M\n")
        account = f"CREATE USER me IDENTIFIED BY '{PASSWORD}';\nGRANT ALL ON *.* TO me;\n"
        self.append(f"SET sql_log_bin = 0;\nFLUSH PRIVILEGES;\n{account}CREATE DATABASE shop;\n", "init.sql")
        if not primary:
            self.initialize()
            self.run("sh", "-c", "rm -f data/auto.cnf && cp -r data empty")  # each copy draws its own UUID
        else:
            self.run("mv", primary.home / "empty", "data")
        self.append(text)
        self.start()
        if primary:
            self.replicate(primary)

    def initialize(self):
        self.run(
            *self.argv(),
            "--initialize-insecure",
            f"--init-file={self.home}/init.sql",
            "--innodb-flush-method=nosync",
            "--innodb-log-writer-threads=0",
            "--innodb-flush-log-at-trx-commit=0",
        )

    def replicate(self, primary):
        self.ask(self.link.format(primary.address, PORT, PASSWORD), "START REPLICA")

    def argv(self):
        return f"{releases.installed('mysql', '8.4.2').directory}/bin/mysqld", f"--defaults-file={self.file}"

    def ask(self, *statements):
        login = {"host": self.address, "port": PORT, "user": "me", "password": PASSWORD, "database": "shop"}
        with pymysql.connect(**login, autocommit=True, read_timeout=PATIENCE_S) as connection:
            cursor, rows = connection.cursor(), 0
            for statement in statements:
                rows = cursor.execute(statement)
            return cursor.fetchone()[-1] if rows and cursor.description else None

    def shows(self, name):
        return self.ask(f"SHOW GLOBAL VARIABLES LIKE '{name}'")

    def write(self, numbers):
        self.ask("SET GLOBAL read_only = OFF")
        super().write(numbers)


class MariaDB(MySQL):
    link = (
        "CHANGE MASTER TO master_host = '{}', master_port = {}, master_user = 'me', master_password = '{}',"
        " master_connect_retry = 1, master_use_gtid = current_pos"
    )

    def initialize(self):
        self.run(
            "mariadb-install-db", self.argv()[1], "--skip-test-db", "--extra-file=init.sql", "--debug-no-sync"
        )

    def argv(self):
        return "mariadbd", f"--defaults-file={self.file}"


class Galera(MariaDB):
    def create(self, text, primary):
        self._founds = not primary
        group = f"{self.address}:{PEER_PORT}"
        text = text.replace('options = "', f'options = "gcache.size=8M;gmcast.listen_addr=tcp://{group};')
        text += f"""
wsrep_provider = /usr/lib/galera/libgalera_smm.so
wsrep_cluster_address = gcomm://{self.address[:-1]}1:{PEER_PORT},{self.address[:-1]}2:{PEER_PORT}
wsrep_node_address = {group}
wsrep_sst_receive_address = {self.address}:{API_PORT}
binlog_format = ROW
"""
        self.append("sync() { :; }", "bash-env")  # a state transfer would flush the disks of other tests
        self._as_owner["env"]["BASH_ENV"] = str(self.home / "bash-env")
        super().create(text, primary)

    def argv(self):
        state = self.home / "data/grastate.dat"
        founds = "safe_to_bootstrap: 1" in state.read_text() if state.exists() else self._founds
        return *super().argv(), *["--wsrep-new-cluster"] * founds

    def replicate(self, primary):
        pass

    def do(self, action, typed, fix):
        if action.startswith("delete these from wsrep_provider_options"):
            self.file.write_text(re.sub(rf"({'|'.join(typed)})=\w+;?", "", self.file.read_text()))
        else:
            super().do(action, typed, fix)


class PostgreSQL(Server):
    file_name = "data/postgresql.conf"
    stop_signal = signal.SIGINT

    def create(self, text, primary):
        if primary:
            self.run("pg_basebackup", "-RD", "data", "-c", "fast", "-d", primary.login())
        else:
            self.append(PASSWORD, "password")
            self.run("initdb", "-D", "data", "-U", "me", "-A", "scram-sha-256", "--pwfile=password")
        self.append(
            f"\nlisten_addresses = '{self.address}'\nport = {PORT}\nunix_socket_directories = ''\n{text}"
        )
        self.start()

    def argv(self):
        return "postgres", "-D", "data"

    def end(self, process):
        process.send_signal(self.stop_signal)  # a kill would leave its children and its shared memory
        process.wait(PATIENCE_S)

    def login(self):
        return f"host={self.address} port={PORT} user=me dbname=postgres"

    def ask(self, *statements):
        with psycopg.connect(self.login(), password=PASSWORD, autocommit=True) as connection:
            cursor = connection.cursor()
            for statement in statements:
                cursor.execute(statement)
            return cursor.fetchone()[0] if cursor.description else None

    def shows(self, name):
        return self.ask(f"SHOW {name}")


class Patroni(PostgreSQL):
    file_name = "patroni.yml"
    stop_signal = signal.SIGTERM

    def create(self, text, primary):
        etcd = f"{(primary or self).address}:{ETCD_PORT}"
        if not primary:
            clients = (f"--{kind}-client-urls=http://{etcd}" for kind in ("listen", "advertise"))
            self.spawn("etcd", *clients, f"--listen-peer-urls=http://{self.address}:{PEER_PORT}")
        api, server = (
            dict.fromkeys(("listen", "connect_address"), f"{self.address}:{port}")
            for port in (API_PORT, PORT)
        )
        login = {"username": "me", "password": PASSWORD}
        file = yaml.safe_load(text) | {
            "scope": "CLUSTER",
            "name": f"n{self.address[-1]}",
            "etcd3": {"host": etcd},
        }
        file |= {"restapi": api | {"authentication": login}, "watchdog": {"mode": "off"}}
        file["postgresql"] |= server | {
            "data_dir": f"{self.home}/data",
            "authentication": {"superuser": login, "replication": login},
            "pg_hba": [f"host {what} all 127.0.0.0/8 md5" for what in ("all", "replication")],
            "basebackup": [{"checkpoint": "fast"}],
        }
        file["postgresql"]["parameters"]["unix_socket_directories"] = ""
        self.append(yaml.safe_dump(file))
        self.start()

    def argv(self):
        return "patroni", self.file

    def do(self, action, typed, fix):
        if action.startswith("delete these from postgresql.parameters in patroni.yml"):
            file = yaml.safe_load(self.file.read_text())
            for name in typed:
                file["postgresql"]["parameters"].pop(name, None)
            self.file.write_text(yaml.safe_dump(file))
        else:
            super().do(action, typed, fix)

    def write(self, numbers):
        self.wait(lambda: self.ask("SELECT NOT pg_is_in_recovery()"), "the leader")
        super().write(numbers)
