"""Tests for the dependency graph, and for the counts shown for large batches and fan-outs."""

import os

from pictures import maybe_take_pictures, take_pictures
from selenium.webdriver.common.keys import Keys


def add_job(web, name, *after, queue="work", batch=None):
    call = "SELECT jobq.enqueue(%s, name => %s, after => %s::bigint[], batch => %s::bigint)"
    return web.sql(call, queue, name, list(after) or None, batch)[0][0]


def fail_next(web):
    web.sql("SELECT jobq.fail(job_id, token, 'no data', retry => false) FROM jobq.dequeue('work')")


def check_appearance(page, name):
    for width, colors in (390, "dark"), (1360, "light"):
        page.set_viewport(width, colors)
        assert page.accessibility_violations() == []
        assert page.horizontal_overflow() == 0
    if os.environ["PICTURES"]:
        take_pictures(page, os.environ["PICTURES"], name)


def test_graph_shows_an_indirect_dead_dependency(web, open_page):
    web.queue("work")
    web.queue("secret", manage=None)
    first = add_job(web, "download")
    top = add_job(web, "<b>extract</b>", first)
    sides = (
        add_job(web, "shop.reports.tasks.nightly.resize_images", top),
        add_job(web, "index", top),
    )
    last = add_job(web, "publish", first, *sides)
    add_job(web, "classified", last, queue="secret")
    web.sql("SELECT jobq.complete(job_id, token) FROM jobq.dequeue('work')")
    fail_next(web)

    page = open_page(screen=f"job/{add_job(web, 'alone')}")
    script = page.driver.execute_script
    loaded = "return performance.getEntriesByType('resource').some(r => r.name.includes('dagre'))"
    assert not script(loaded) and page.count(".graph") == 0
    page.show(web.url, f"job/{last}")
    page.wait_for_text(f"(2 levels upstream) on job {top}, which is dead")
    assert script(loaded) and "classified" not in page.text()
    assert [page.count(f".graph {s}") for s in ("a", "a.completed", ".edge")] == [5, 1, 6]
    check_appearance(page, "graph-diamond")

    # Focus and scroll position must survive a refresh that changes states and adds a node.
    page.set_viewport(390, "light")
    page.tab_to("publish")
    scroll = "return document.querySelector('.graph').scrollLeft"
    before = script(scroll)
    add_job(web, "notify", last)
    web.sql("SELECT jobq.redrive('work')")
    page.get("link", "notify")
    page.wait_until_gone("link", "dead")
    assert page.focused() == "publish" and script(scroll) == before > 0
    page.send_keys(Keys.TAB, Keys.ENTER)
    page.get("heading", "notify")
    assert page.in_view(page.get("link", "notify"))


def test_graph_collapses_a_large_batch_but_shows_its_dead_member(web, open_page):
    web.queue("work")
    web.queue("bulk")
    [(batch,)] = web.sql("SELECT jobq.open_batch('work', name => 'import')")
    many = "SELECT count(jobq.enqueue('bulk', {})) FROM generate_series(1, {})"
    web.sql(many.format(f"batch => {batch}", 10050))
    needle = add_job(web, "needle", batch=batch)
    web.sql(many.format(f"batch => {batch}", 50))
    web.sql(many.format(f"after => '{{{batch}}}'", 40))
    fail_next(web)
    page = open_page(screen=f"job/{batch}")
    page.wait_for_text(f"Job {needle} is dead")
    assert "dead" in page.get("link", "needle").text
    for words in "1,000+ more jobs", "37 more dependents", "partial", "10,000+ unfinished":
        page.wait_for_text(words)
    assert "150 ready" not in page.text()
    check_appearance(page, "graph-batch")


def test_graph_counts_a_fan_out_and_its_fan_in_once(web, open_page):
    web.queue("work")
    extract = add_job(web, "extract")
    parts = [add_job(web, "part", extract) for _ in range(30)]
    load = add_job(web, "load", add_job(web, "merge", *parts))
    web.sql("SELECT jobq.complete(job_id, token) FROM jobq.dequeue('work')")
    for _ in range(7):
        fail_next(web)
    page = open_page(screen=f"job/{load}")
    page.wait_for_text("25 more jobs")
    page.wait_for_text("Other upstream jobs also failed")
    assert page.count(".graph .collapsed") == 1
    web.sql("SELECT jobq.purge_queue('work', '{dead}')")
    page.wait_for_text("2 deleted")
    assert page.count(".graph .dead") == 0


def test_graph_handles_cycles_and_truncates_long_chains(web, open_page):
    web.queue("work")
    # Build a cycle: after run_now(), "early" stops waiting for the batch, so a batch member is
    # allowed to depend on it.
    [(batch,)] = web.sql("SELECT jobq.open_batch('work')")
    early = add_job(web, "early", batch)
    web.sql("SELECT jobq.run_now(ARRAY[%s::bigint])", early)
    add_job(web, "member", early, batch=batch)
    page = open_page(screen=f"job/{batch}")
    assert (page.count(".graph a"), page.count(".graph .edge")) == (3, 3)

    chain = [add_job(web, "step")]
    for _ in range(250):
        chain.append(add_job(web, "step", *{chain[0], *chain[-3:]}))
    page.show(web.url, f"job/{chain[120]}")
    page.wait_for_text("200 jobs shown · partial")
    page.wait_for_text("Arrows implied by others are omitted")


def test_replaced_job_and_its_dependent_name_the_keys_owner(web, open_page):
    web.queue("orders")
    put = "SELECT jobq.enqueue('orders', unique_key => 'cart', on_conflict => 'replace')"
    [(old,)] = web.sql(put)
    [(dependent,)] = web.sql("SELECT jobq.enqueue('orders', after => ARRAY[%s::bigint])", old)
    web.sql("SELECT jobq.release(job_id, token) FROM jobq.dequeue('orders')")
    [(new,)] = web.sql(put)
    for name, job in ("replaced", old), ("stranded", dependent):
        page = open_page(screen=f"job/{job}")
        page.wait_for_text("was replaced by a newer job")
        page.wait_for_text(f"now belongs to job {new}, which is ready")
        maybe_take_pictures(page, name)
