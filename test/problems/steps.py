"""The steps that scenarios are made of. A step is SQL, or a function that takes the stage."""

from collections.abc import Callable, Iterable
from pathlib import Path

from stage import Behavior, Stage, wait_for

ROOT = Path(__file__).parents[2]

Step = str | Callable[[Stage], object]


def perform(stage: Stage, steps: Iterable[Step]) -> None:
    for step in steps:
        if isinstance(step, str):
            stage.sql(step)
        else:
            step(stage)


def enqueue(name: str, count: int = 1, options: str = "", seconds: float = 0.2) -> str:
    """Enqueue jobs on "q". `options` are more arguments for jobq.enqueue()."""
    arguments = f"'q', '{seconds}', '{name}'" + (options and f", {options}")
    return f"SELECT jobq.enqueue({arguments}) FROM generate_series(1, {count})"


def id_of(name: str) -> str:
    return f"(SELECT max(job_id) FROM jobq.jobs WHERE name = '{name}')"


def count_of(name: str, state: str) -> str:
    return f"(SELECT count(*) FROM jobq.jobs WHERE name = '{name}' AND state = '{state}')"


def clock(ahead: str) -> str:
    return f"SELECT jobq.test_clock('{ahead}')"


def until(condition: str) -> Step:
    return lambda stage: wait_for(
        lambda: stage.sql(f"SELECT 1 AS met WHERE {condition}"), lambda: f"never true: {condition}"
    )


def own_fix(kind: str, old: str = "", new: str = "") -> Step:
    """Run the fix that problems() suggests, even if commented out, with `old` changed to `new`."""

    def step(stage: Stage) -> None:
        [row] = stage.sql("SELECT fix FROM jobq.problems('0') WHERE kind = %s", kind)
        assert row.fix, f"{kind} has no fix"
        stage.sql(row.fix.lstrip("- ").replace(old, new))

    return step


def handlers(behavior: Behavior) -> Step:
    """Change what the failing handlers do from now on."""
    return lambda stage: setattr(stage, "behavior", behavior)


def start(name: str, slots: int = 2, thumbs: bool = False) -> Step:
    return lambda stage: stage.start_worker(name, slots, thumbs)


def stop(name: str) -> Step:
    return lambda stage: stage.stop_worker(name)


def stop_producing(stage: Stage) -> None:
    stage.is_producing = False


def leave_open(statement: str, wait: bool = True) -> Step:
    """Run SQL in a second session, which stays connected."""

    def step(stage: Stage) -> None:
        stage.open_session = stage.connect()
        if wait:
            stage.open_session.execute(statement)
        else:
            stage.open_session.pgconn.send_query(statement.encode())

    return step


def commit(stage: Stage) -> None:
    """Commit the transaction that leave_open() began."""
    assert stage.open_session
    stage.open_session.execute("COMMIT")


def configure(setting: str, value: object) -> Step:
    """Change a setting and reload the configuration."""
    return lambda stage: perform(
        stage, [f"ALTER SYSTEM SET {setting} = '{value}'", "SELECT pg_reload_conf()"]
    )


def restart(stage: Stage) -> None:
    stage.stop_server()
    stage.start_server()


def become_standby(stage: Stage) -> None:
    (stage.data / "standby.signal").touch()
    restart(stage)


def switch_to_copy(stage: Stage) -> None:
    stage.close_sessions()
    stage.sql("CREATE DATABASE copy TEMPLATE postgres", database="template1")
    stage.database = "copy"


def in_shop(statement: str) -> Step:
    """Run SQL in the database that has the outbox."""
    return lambda stage: stage.sql(statement, database="shop")


def connect_outbox(stage: Stage) -> None:
    stage.sql("SELECT jobq.receive_outbox(%s, 'shop')", stage.url("shop"))
    stage.sql("SELECT jobq.publish_outbox()", database="shop")


def create_outbox(stage: Stage) -> None:
    """Create the database "shop", and wait until a job from its outbox has arrived in "q"."""
    steps = [
        configure("wal_level", "logical"),
        configure("wal_retrieve_retry_interval", "200ms"),
        restart,
        "CREATE ROLE shop; SELECT jobq.grant_queue('q', 'shop', '{enqueue}')",
        "CREATE DATABASE shop",
        in_shop((ROOT / "tools/jobq-outbox.sql").read_text()),
        connect_outbox,
        in_shop(enqueue("quick")),
        until(f"{id_of('quick')} IS NOT NULL"),
    ]
    perform(stage, steps)
