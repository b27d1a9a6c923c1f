"""Takes the README's screenshot again. It starts the demo, and waits until the charts have data.

    bash test/lib/install-deps.sh dashboard
    /usr/bin/python3 -B examples/demo/screenshot.py [MINUTES]

The default is 23 minutes. The worker that dies is a problem after 3, 13, 23 and so on.
"""

import sys
import time
from pathlib import Path

from test_serve import read_access, running_demo

ROOT = Path(__file__).resolve().parents[2]
PICTURE = ROOT / "doc/dashboard.png"
sys.path.append(str(ROOT / "tools/web/test"))


def take_picture(address, password):
    from browser import Browser

    page = Browser()
    try:
        page.sign_in(address, "demo", password)
        page.show(address, "overview")
        page.look(1360, "light", page.height())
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
