"""Converts the manual from GitHub Markdown into Zensical's input. site.sh runs this.

The lists in doc/README.md become the navigation and llms.txt. Any other file that a page links to
is included under repository/, so that the site is self-contained.
"""

import json
import os
import re
import shlex
import sys
import textwrap
from pathlib import Path

STAGE = Path(sys.argv[1])
INDEX = Path("doc/README.md")
IMAGES = (".png", ".svg")
LEXERS = {"signature": "sql", "conf": "ini"}

FENCE = re.compile(r"^( *`{3,})(.*)\n((?:.*\n)*?)\1$", re.M)
# Matches links and also code, so that we can skip Go calls such as Define[Email](name), which look
# like links.
LINK = re.compile(FENCE.pattern + r"|`[^`]*`|(?<=\]\()(?P<path>[^)#:\s]+)(?=[)#])", re.M)
LIST_ITEM = re.compile(r"^- \[(.*?)\]\(([^)#]*)\)", re.M)
TAB = re.compile(r"^<details(?: open)?><summary>(.*?)</summary>\n(.*?)^</details>", re.M | re.S)


def resolve(page, link):
    return Path(os.path.normpath(page.parent / link))


def staged(path):
    """Maps a path in the repository to its path on the site."""
    place = path.relative_to("doc") if path.is_relative_to("doc") else "repository" / path
    place = str(place).replace("/.", "/")  # Zensical skips hidden files
    return Path(place if path.suffix in (".md", *IMAGES) else f"{place}.md")


def write(path, content):
    (STAGE / path).parent.mkdir(parents=True, exist_ok=True)
    (STAGE / path).write_bytes(content.encode() if isinstance(content, str) else content)


def convert_fence(fence):
    """Rewrites a fenced code block for the site, dropping the options that only the tests use."""
    language, *words = shlex.split(fence[2]) or ["text"]
    options = dict(word.partition("=")[::2] for word in words)
    title = " ".join(filter(None, [options.get("title"), "untested" in options and "(untested)"]))
    info = LEXERS.get(language, language) + (f' title="{title}"' if title else "")
    return f"{fence[1]}{info}\n{fence[3]}{fence[1]}"


def home_page():
    """Returns the README's top, screenshot and limits, followed by the manual's index."""
    readme = Path("README.md").read_text()
    top, limits, *_ = readme.split("\n## ")
    screenshot = re.search(r"^!\[.*", readme, re.M)[0]
    text = f"{top}\n{screenshot}\n\n## {limits}"
    text = LINK.sub(lambda link: f"../{link[0]}" if link["path"] else link[0], text)
    return f"{text}\n#{INDEX.read_text()}"


def read_page(path, linked):
    """Returns the file rendered as a Markdown page, and appends its link targets to `linked`."""
    if path.is_dir():
        return f"# {path}\n\n" + "".join(f"- `{p.name}`\n" for p in sorted(path.iterdir()))
    if path.suffix != ".md":
        return f"# {path}\n\n``````{path.suffix[1:]}\n{path.read_text()}``````\n"

    def relink(match):
        if not match["path"]:
            return match[0]
        linked.append(resolve(path, match["path"]))
        if not linked[-1].exists():
            sys.exit(f"{path}: broken link to {match['path']}")
        return os.path.relpath(staged(linked[-1]), staged(path).parent)

    text = home_page() if path == INDEX else path.read_text()
    if path.parts[0] == "clients":  # a release makes these links absolute, for npm and PyPI
        text = re.sub(r"\]\(https://[^)]+?/blob/v1\.[^/]+/", "](../../", text)
    text = LINK.sub(relink, text)
    # In the library references, replace the placeholder text with the generated API docs.
    text, _, rest = text.partition("<!-- generated: ")
    if rest:
        text += (STAGE / rest.split()[0]).read_text()
    text = re.sub(FENCE.pattern + r"|^<!--[\s\S]*?-->\n", lambda m: m[1] and m[0], text, flags=re.M)
    return FENCE.sub(convert_fence, text)


def for_zensical(place, text):
    text = TAB.sub(lambda tab: f'=== "{tab[1]}"\n' + textwrap.indent(tab[2], "    "), text)
    if "```mermaid" in text:  # bundle Mermaid, or the theme would load it from a CDN
        text += f'\n<script src="{os.path.relpath("assets/mermaid.js", place.parent)}"></script>\n'
    if place.is_relative_to("repository"):
        text = "---\nsearch:\n  exclude: true\n---\n" + text
    return text


def navigation(page, text):
    """Builds navigation entries from a page's link lists, recursing into any linked README."""
    entries = []
    for title, link in LIST_ITEM.findall(text):
        path = resolve(page, link)
        entry = str(staged(path))
        if path.name == "README.md":
            entry = [{"Overview": entry}, *navigation(path, path.read_text())]
        entries.append({title: entry})
    return entries


def main():
    waiting, done = [INDEX], set()
    while waiting:
        if (path := waiting.pop()) in done:
            continue
        done.add(path)
        place = staged(path)
        if path.suffix in IMAGES:
            write("pages" / place, path.read_bytes())
        else:
            text = read_page(path, waiting)
            write("markdown" / place, text)
            write("pages" / place, for_zensical(place, text))
    write("markdown/llms.txt", read_page(INDEX, []))

    sections = re.findall(r"^## (.*)\n((?:(?!## ).*\n)*)", INDEX.read_text(), re.M)
    nav = [{"Home": "README.md"}, *({title: navigation(INDEX, text)} for title, text in sections)]
    write("mkdocs.yml", Path("scripts/docs/mkdocs.yml").read_text() + f"nav: {json.dumps(nav)}\n")


main()
