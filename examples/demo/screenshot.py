"""Retakes the dashboard screenshots in doc/images, after the demo has run long enough for charts.

    bash scripts/install-deps.sh dashboard
    /usr/bin/python3 -B examples/demo/screenshot.py [MINUTES]

The default is 23 minutes. The overview reports a dead worker after 3, 13, 23 minutes and so on, and
slow emails after 11.
"""

import sys
import time
from pathlib import Path

from test_serve import Dashboard, read_access, running_demo

ROOT = Path(__file__).resolve().parents[2]
sys.path.append(str(ROOT / "tools/web/test"))


def save(page, name, width, height):
    path = ROOT / "doc/images" / f"{name}.png"
    page.set_viewport(width, "light", height)
    page.driver.execute_script("document.documentElement.style.overflow = 'hidden'")
    page.screenshot(str(path))
    if path.stat().st_size >= 200_000:
        sys.exit(f"{path} is larger than 200 kB")


def take_pictures(address, password):
    from browser import Browser

    api = Dashboard(address, "sign-in", f"demo\n{password}")
    dead = api.shows("a dead job", "problems", lambda row: row["kind"] == "dead_jobs")
    page = Browser()
    try:
        page.sign_in(address, "demo", password)
        page.show(address, "overview")
        queues = page.driver.find_element("css selector", "[data-key=Queues]").rect
        save(page, "dashboard", 1360, round(queues["y"] + queues["height"]) + 15)
        for name, screen, height in [
            ("job", f"job/{dead['job_id']}", 460),
            ("dead-jobs", "dead", 320),
            ("schedules", "schedules", 290),
        ]:
            page.show(address, screen)
            save(page, f"dashboard-{name}", 1100, height)
    finally:
        page.close()


if __name__ == "__main__":
    minutes = float(sys.argv[1]) if sys.argv[1:] else 23
    with running_demo() as demo:
        address, _, password = read_access(demo)
        time.sleep(60 * minutes)
        take_pictures(address, password)
