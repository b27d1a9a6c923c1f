"""Takes the README's screenshot again. It starts the demo, and waits until the charts have data.

    bash scripts/install-deps.sh dashboard
    /usr/bin/python3 -B examples/demo/screenshot.py [MINUTES]

The default is 23 minutes. The worker that dies is a problem after 3, 13, 23 and so on, and the
mails are known to be slower from 11 minutes on.
"""

import sys
import time
from pathlib import Path

from test_serve import read_access, running_demo

ROOT = Path(__file__).resolve().parents[2]
PICTURE = ROOT / "doc/images/dashboard.png"
sys.path.append(str(ROOT / "tools/web/test"))


def take_picture(address, password):
    from browser import Browser

    page = Browser()
    try:
        page.sign_in(address, "demo", password)
        page.show(address, "overview")
        page.look(1360, "light")
        # The picture ends below the table of the queues.
        queues = page.driver.find_element("css selector", "[data-key=Queues]").rect
        page.look(1360, "light", round(queues["y"] + queues["height"]) + 15)
        page.driver.execute_script("document.documentElement.style.overflow = 'hidden'")
        page.picture(str(PICTURE))
    finally:
        page.close()
    if PICTURE.stat().st_size >= 200_000:
        sys.exit(f"{PICTURE} has more than 200 kB")


if __name__ == "__main__":
    minutes = float(sys.argv[1]) if sys.argv[1:] else 23
    with running_demo() as demo:
        address, _, password = read_access(demo)
        time.sleep(60 * minutes)
        take_picture(address, password)
