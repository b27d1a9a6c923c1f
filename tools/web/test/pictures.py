"""Takes screenshots of a running jobq-web: pictures.py LINK DIRECTORY [SCREEN]...

LINK is the output of `jobq-web --print-link`. Each SCREEN is a URL fragment, such as queue/mail
(default: overview). Four full-page screenshots are saved per screen, with names such as
queue-mail-dark-390.png.

To install the dependencies, run `bash scripts/install-deps.sh dashboard`.
"""

import os
import re
import sys

from browser import Browser


def take_pictures(page, directory, name):
    """Captures the current page in light and dark mode, at desktop and phone widths."""
    for color_scheme in "light", "dark":
        for width in 1360, 390:
            page.set_viewport(width, color_scheme)
            page.set_viewport(width, color_scheme, page.height())
            page.screenshot(f"{directory}/{name}-{color_scheme}-{width}.png")
    page.set_viewport(1360, "light")


def maybe_take_pictures(page, name):
    """Like take_pictures(), for tests. Does nothing unless PICTURES names a directory."""
    if os.environ.get("PICTURES"):
        take_pictures(page, os.environ["PICTURES"], name)


def main(link, directory, *screens):
    os.makedirs(directory, exist_ok=True)
    page = Browser()
    try:
        page.open(link)
        page.get("heading", "Overview")
        for screen in screens or ["overview"]:
            page.show(link.partition("#")[0], screen)
            take_pictures(page, directory, re.sub(r"\W+", "-", screen))
    finally:
        page.close()


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    main(*sys.argv[1:])
