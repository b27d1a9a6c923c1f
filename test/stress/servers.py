"""Manages the fault soak's primary, standby and pooler, each of which can be killed and replaced.

There are two server slots ("places"), each with its own port and a small disk that we can fill. One
slot holds the primary, and the other is empty or holds the standby. Clients list both ports, and
libpq picks the server that accepts writes.
"""

import os
import shutil
import signal
import subprocess
import time

PORTS = (5432, 5433)
POOLER_PORT = 6432
POOLER_INI = os.path.join(os.path.dirname(__file__), "../../scripts/lib/pooler-ini.sh")
POOLER = next(
    (
        p
        for p in ("/usr/sbin/pgbouncer", "/usr/bin/pgbouncer", "/usr/local/bin/pgbouncer")
        if os.access(p, os.X_OK)
    ),
    None,
)


class Servers:
    def __init__(self, disks, socket, log, work):
        self.disks, self.socket, self.log, self.work = disks, socket, log, work
        self.primary = 0
        self.backup = None  # running pg_basebackup process for the next standby
        self.standby = False  # whether a standby is running
        self.pooler = None
        os.environ.update(
            PGHOST="%s,%s" % (socket, socket),
            PGPORT="%d,%d" % PORTS,
            PGTARGETSESSIONATTRS="read-write",
        )

    def data(self, place):
        return os.path.join(self.disks[place], "data")

    def address(self):
        """Returns parameters for connecting directly to the primary."""
        return dict(host=self.socket, port=PORTS[self.primary])

    def at(self, place):
        """Returns an environment that points libpq only at the server in this slot."""
        env = dict(os.environ, PGHOST=self.socket, PGPORT=str(PORTS[place]))
        del env["PGTARGETSESSIONATTRS"]
        return env

    # -- one server --------------------------------------------------------

    def pg_ctl(self, place, *args, limit=60):
        with open(os.path.join(self.work, "pg_ctl.log"), "ab") as out:
            return subprocess.run(
                ("pg_ctl", "-D", self.data(place), "-l", self.log, "-w", "-t", str(limit)) + args,
                env=self.at(place),
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=out,
                timeout=limit + 30,
                check=False,
            ).returncode

    def runs(self, place):
        return self.pg_ctl(place, "status") == 0

    def start(self, place):
        if self.pg_ctl(place, "start") != 0:
            raise RuntimeError("the server does not start: see %s" % self.log)

    def stop(self, place, mode):
        """Stops a server. Falls back to immediate mode if, say, a stalled client holds it up."""
        if self.pg_ctl(place, "-m", mode, "stop", limit=20) != 0 and self.runs(place):
            self.pg_ctl(place, "-m", "immediate", "stop")

    # -- the standby -------------------------------------------------------

    def tend(self):
        """Builds a standby in the background if there is none. Call this periodically."""
        place = 1 - self.primary
        if self.standby:
            return
        if self.backup is None:
            shutil.rmtree(self.data(place), ignore_errors=True)
            with open(os.path.join(self.work, "basebackup.log"), "wb") as out:
                self.backup = subprocess.Popen(
                    (
                        "pg_basebackup",
                        "-D",
                        self.data(place),
                        "-R",
                        "-X",
                        "stream",
                        "-c",
                        "fast",
                        "-U",
                        "postgres",
                    ),
                    env=self.at(self.primary),
                    stdin=subprocess.DEVNULL,
                    stdout=out,
                    stderr=out,
                )
            return
        rc = self.backup.poll()
        if rc is None:
            return
        self.backup = None
        if rc == 0:
            with open(os.path.join(self.data(place), "postgresql.auto.conf"), "a") as f:
                f.write("port = %d\nsynchronous_standby_names = ''\n" % PORTS[place])
            self.standby = self.pg_ctl(place, "start") == 0

    def lose_standby(self):
        """Destroys the standby or its unfinished base backup. tend() will build a new one."""
        if self.backup is not None:
            self.backup.kill()
            self.backup.wait()
            self.backup = None
        place = 1 - self.primary
        if os.path.exists(os.path.join(self.data(place), "postmaster.pid")):
            self.stop(place, "immediate")
        shutil.rmtree(self.data(place), ignore_errors=True)
        self.standby = False

    def cut_off(self):
        """Disconnects the standby from the primary."""
        with open(os.path.join(self.data(1 - self.primary), "postgresql.auto.conf"), "a") as f:
            f.write("primary_conninfo = ''\n")
        self.pg_ctl(1 - self.primary, "reload")

    def promote(self):
        """Promotes the standby and deletes the old primary, which must already be stopped."""
        if self.pg_ctl(1 - self.primary, "promote") != 0:
            raise RuntimeError("the standby is not promoted: see %s" % self.log)
        self.primary = 1 - self.primary
        self.standby = False
        shutil.rmtree(self.data(1 - self.primary), ignore_errors=True)

    # -- the disk ----------------------------------------------------------

    def fill_disk(self):
        """Fills the primary's disk. Call this again to consume any space freed since."""
        with open(os.path.join(self.disks[self.primary], "filler"), "ab", buffering=0) as f:
            for size in (1 << 20, 1 << 12):
                try:
                    while True:
                        f.write(bytes(size))
                except OSError:
                    pass

    def free_disk(self):
        os.unlink(os.path.join(self.disks[self.primary], "filler"))

    # -- the pooler --------------------------------------------------------

    def start_pooler(self):
        """Starts PgBouncer in transaction mode, pointing at the current primary."""
        ini = os.path.join(self.work, "pgbouncer.ini")
        server = "host=%s port=%d user=postgres" % (self.socket, PORTS[self.primary])
        settings = (
            "unix_socket_dir=" + self.socket,
            "default_pool_size=10",
            "ignore_startup_parameters=extra_float_digits,options",
        )
        with open(ini, "w") as f:
            command = ("bash", POOLER_INI, self.work, str(POOLER_PORT), server, *settings)
            subprocess.run(command, stdout=f, check=True)
        self.pooler = subprocess.Popen(
            (POOLER, "-q", ini),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )

    def stop_pooler(self, sig=signal.SIGKILL):
        if self.pooler is not None:
            self.pooler.send_signal(sig)
            try:
                self.pooler.wait(10)
            except subprocess.TimeoutExpired:
                self.pooler.kill()
                self.pooler.wait()
            self.pooler = None

    def restart_pooler(self, sig):
        self.stop_pooler(sig)
        time.sleep(0.2)
        self.start_pooler()
