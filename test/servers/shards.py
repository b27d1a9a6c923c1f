"""Splits a queue across three plain servers, one of which is stopped and later hung."""

import app
from load import (
    DATABASES,
    by_account,
    check,
    check_invoices,
    run_suite,
    schedule_invoices,
    set_up_shard,
    stop_and_hang,
)
from servers import PlainServer


def test(load):
    app.build("shards")
    shards = {number: PlainServer(number) for number in range(3)}
    for number, server in shards.items():
        set_up_shard(server, number)

    load.start(lambda database: {n: server.url(database) for n, server in shards.items()})
    stop_and_hang(shards[1], others=[shards[0], shards[2]])
    # The setup also works in a database that has jobq and jobs.
    shards[1].sql(DATABASES[0], app.page_code("text=jobq.set_shard(1)"))

    # The schedules move as they would if the third server had just been added.
    schedule_invoices(lambda account: shards[account % 2])
    load.drain(shards)
    schedule_invoices(lambda account: shards[account % 3])
    check_invoices(shards.values())
    load.check_effects(shards, data_servers=shards.values())
    load.stop()

    accounts = [
        [sorted(by_account([server], database, "payments", "cents")) for server in shards.values()]
        for database in DATABASES
    ]
    check(
        all(placement == accounts[0] for placement in accounts),
        "all languages pick the same server for a key",
        accounts,
    )


run_suite(test)
