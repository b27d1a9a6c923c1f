"""Writes doc/api.md and test/catalog.txt from the catalog of the server that the environment names.

With --check, it only reports whether the two files are up to date. `make generate` writes them, and
the suite docs checks them. So each change of a signature, a volatility or a grant shows in a diff.

The descriptions are the COMMENTs, in the form that src/sql/README.md gives. doc/api.md.in has what
the catalog lacks. It is Markdown, in which these lines have a meaning:
    ### NAME, NAME        the signatures and descriptions of these objects follow the heading
    @calls NAME NAME      a table of these functions, with the first sentence of each
    @settings             the table of the settings
    @metrics database     the table of the metrics of the database, or with "queue" of each queue
    [words]: page.md      in each description, the first use of these words links to this page
An object that no heading names gets a section after the one that precedes it in src/sql.
"""

import difflib
import re
import sys
import textwrap
from collections import namedtuple
from pathlib import Path

import psycopg

ROOT = Path(__file__).resolve().parents[2]
WIDTH = 100

# Both queries return the objects in the order in which the script creates them.
ROUTINES = """
    SELECT pronamespace::regnamespace::text, proname::text, 'Function',
        CASE prokind WHEN 'p' THEN 'CALL ' ELSE '' END || proname
            || '(' || pg_get_function_arguments(oid) || ')'
            || coalesce(' -> ' || pg_get_function_result(oid), ''),
        obj_description(oid, 'pg_proc'), '{}'::text[],
        CASE provolatile WHEN 'v' THEN 'volatile' WHEN 's' THEN 'stable' ELSE 'immutable' END,
        ARRAY(SELECT grantee::regrole::text FROM aclexplode(coalesce(proacl, acldefault('f', proowner)))
            WHERE grantee <> proowner)
    FROM pg_proc WHERE pronamespace = ANY ('{jobq,jobq_internal}'::regnamespace[]) ORDER BY oid"""
RELATIONS = """
    SELECT relnamespace::regnamespace::text, relname::text, kind, relname || '(' || columns || ')',
        coalesce(obj_description(c.oid, 'pg_class'), obj_description(reltype, 'pg_type')), comments,
        lower(kind), ARRAY(SELECT grantee::regrole::text FROM aclexplode(relacl) WHERE grantee <> relowner)
    FROM pg_class c
        JOIN (VALUES ('v', 'View'), ('c', 'Type'), ('r', 'Table')) k (code, kind) ON code = relkind::text,
        LATERAL (
            SELECT string_agg(attname || ' ' || format_type(atttypid, NULL), ', ' ORDER BY attnum),
                array_agg(ARRAY[attname::text, col_description(attrelid, attnum)] ORDER BY attnum)
            FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0) a (columns, comments)
    WHERE relnamespace = 'jobq'::regnamespace
        OR relnamespace = 'jobq_internal'::regnamespace AND kind = 'View'
    ORDER BY c.oid"""
SETTINGS = """
    SELECT name, concat_ws(' ', boot_val, unit), context, concat_ws(' ', short_desc, extra_desc)
    FROM pg_settings WHERE name ~ '^jobq[.](?!debug_)' ORDER BY name COLLATE "C" """
CONTEXTS = {"postmaster": "start", "sighup": "reload", "user": "session", "superuser": "superuser"}

# Turns the catalog's spelling of a signature into that of the manual.
SHORTER = [
    ("timestamp with time zone", "timestamptz"),
    ("double precision", "float8"),
    (r"\binteger\b", "int"),
    (" DEFAULT ", " = "),
    (r"::[\w.]+(\[\])?|\bIN |\"", ""),
    (r"TABLE|SETOF", lambda m: m[0].lower()),
    ("'00:00:00'", "'0'"),
    (r"'00:00:0?(\d+)'", r"'\1 s'"),
    (r"'00:0?(\d+):00'", r"'\1 min'"),
]


class Object(namedtuple("Object", "schema name kind declaration comment columns mark grantees")):
    @property
    def title(self):
        return self.name if self.kind == "Function" else f"{self.kind} {self.name}"

    @property
    def signature(self):
        text = self.declaration
        for pattern, short in SHORTER:
            text = re.sub(pattern, short, text)
        return text


def wrap(text, first="", later=""):
    options = {"break_long_words": False, "break_on_hyphens": False}
    return textwrap.fill(text, WIDTH, initial_indent=first, subsequent_indent=later, **options)


def table(header, rows):
    lines = ["| " + " | ".join(row) + " |" for row in [header, *rows]]
    return "\n".join([lines[0], "|---" * len(header) + "|", *lines[1:]])


def signature_block(signature):
    """Breaks lines only after commas, and before the result. Its columns begin a line."""
    call, *columns = re.split(r" (?=->\0table)", re.sub(r"(?<!,) (?!->)", "\0", signature))
    lines = [wrap(call, later="  "), *(wrap(part, "  ", "  ") for part in columns)]
    text = signature if len(signature) <= WIDTH else "\n".join(lines).replace("\0", " ")
    return f"```signature\n{text}\n```"


def split_list(paragraph):
    """Returns the text before the list of a paragraph, and the items. Each is one line."""
    lead, *items = (" ".join(part.split()) for part in re.split(r"^- ", paragraph, flags=re.M))
    return lead, items


def split_item(item):
    """Returns "a, b" as code and the text of an item "a, b: text", or None for another item."""
    m = re.fullmatch(r"(\w+(?:, \w+)*): (.*)", item)
    return m and (re.sub(r"\w+", r"`\g<0>`", m[1]), m[2])


class Writer:
    """Turns the comments of one section into Markdown. Only the first use of a name is a link."""

    def __init__(self, targets, own=None):
        self.targets, self.own, self.linked = targets, own, set()
        terms = sorted((term for term in targets if "(" not in term), key=len, reverse=True)
        self.pattern = re.compile(
            r"(?P<span>`[^`]+`)|\b(?P<code>\w+\(\)|jobq\.\w+|[a-z]\w*_\w+)"
            rf"|\b(?P<term>{'|'.join(map(re.escape, terms))})\b"
        )

    def mark(self, m):
        if m["span"]:
            return m[0]
        name = m[0].removesuffix("()")
        text = f"`{name}`" if m["code"] else re.sub(r"^view (\w+)", r"view `\1`", name)
        target = self.targets.get(f"{name}()" if m["code"] else name)
        if target in (None, self.own) or name in self.linked:
            return text
        self.linked.add(name)
        return f"[{text}]({target})"

    def text(self, plain):
        return self.pattern.sub(self.mark, plain)

    def item(self, item):
        pair = split_item(item)
        return f"{pair[0]}: {self.text(pair[1])}" if pair else self.text(item)

    def paragraph(self, plain):
        lead, items = split_list(plain)
        pairs = [split_item(item) for item in items]
        if items and all(pairs) and re.fullmatch(r"\w+:", lead):
            rows = [(names, self.text(text)) for names, text in pairs]
            return table((lead[:-1].lower(), "meaning"), rows)
        lead = wrap(self.text(lead))
        bullets = "\n".join(wrap(self.item(item), "- ", "  ") for item in items)
        return f"{lead}\n\n{bullets}".strip()

    def cell(self, plain):
        lead, items = split_list(plain)
        return "<br>".join(filter(None, [self.text(lead), *map(self.item, items)]))

    def description(self, thing):
        parts = [signature_block(thing.signature)]
        parts += map(self.paragraph, thing.comment.split("\n\n"))
        rows = [(f"`{name}`", self.cell(comment)) for name, comment in thing.columns if comment]
        if rows:
            parts.append(table(("column", "meaning"), rows))
        return "\n\n".join(parts)


def headings(template):
    """Returns the heading that names each object, by the title of the object."""
    found = re.findall(r"^### (.*)$", template, flags=re.M)
    return {title: heading for heading in found for title in heading.split(", ")}


def add_headings(template, public):
    """Returns the template with a heading for each object that has none."""
    for i, thing in enumerate(public):
        named = headings(template)
        if thing.title in named:
            continue
        # The closest one before it, if possible of the same kind.
        before = [other for other in public[:i][::-1] + public[:i:-1] if other.title in named]
        neighbour = min(before, key=lambda other: other.kind != thing.kind)
        section = rf"^### {named[neighbour.title]}\n.*?(?=^##|\Z)"
        template = re.sub(section, rf"\g<0>\n### {thing.title}\n\n", template, flags=re.M | re.S)
    return template


def page(public, settings, metrics):
    template = (ROOT / "doc/api.md.in").read_text(encoding="utf-8")
    definition = re.compile(r"^\[(.+)\]: (\S+)\n", re.M)
    targets = dict(definition.findall(template))
    template = add_headings(definition.sub("", template), public)
    things = {thing.title: thing for thing in public}
    anchors = {
        title: "#" + heading.lower().replace(",", "").replace(" ", "-")
        for title, heading in headings(template).items()
    }
    for title, anchor in anchors.items():
        if title not in things:
            sys.exit(f"doc/api.md.in has a heading for {title}, which jobq does not have")
        targets[title[0].lower() + title[1:] if " " in title else f"{title}()"] = anchor

    def section(m):
        titles = m[1].split(", ")
        writer = Writer(targets, own=anchors[titles[0]])
        return "\n\n".join([m[0], *(writer.description(things[title]) for title in titles)])

    def text(plain):
        return Writer(targets).text(plain)

    def directive(m):
        what, *words = m[1].split()
        if what == "calls":
            first = {name: split_list(things[name].comment)[0].split(". ")[0] for name in words}
            rows = [(text(f"{name}()"), text(first[name].rstrip("."))) for name in words]
            return table(("call", "what it does"), rows)
        if what == "settings":
            rows = [(f"`{n}`", default, CONTEXTS[c], text(s)) for n, default, c, s in settings]
            return table(("setting", "default", "change", "meaning"), rows)
        found = re.findall(r"^# HELP (\w+) (.*)\n# TYPE \1 (\w+)", metrics, flags=re.M)
        rows = [
            (f"`{name}`", kind, text(meaning))
            for name, meaning, kind in found
            if name.startswith("jobq_queue_") == (words == ["queue"])
        ]
        return table(("metric", "type", "meaning"), rows)

    filled = re.sub(r"^### (.*)$", section, template, flags=re.M)
    filled = re.sub(r"^@(.*(?:\n  .*)*)$", directive, filled, flags=re.M)
    return re.sub(r"\n{3,}", "\n\n", filled).rstrip() + "\n"


def catalog(objects):
    """Also has the internal objects. Libraries call some of them, so their signatures matter."""
    lines = ["Made by `make generate`. Do not edit. The owner of the database has all of these.\n"]
    for thing in sorted(objects):
        roles = sorted("PUBLIC" if role == "-" else role for role in thing.grantees)
        marks = [thing.mark, *(role for role in roles if role != "pg_database_owner")]
        lines.append(f"{thing.schema}.{thing.name}: {', '.join(marks)}\n\t{thing.signature}")
    return "\n".join(lines) + "\n"


def read_server():
    with psycopg.connect(dbname="postgres", autocommit=True) as connection:
        connection.execute("CREATE DATABASE api_page")
    with psycopg.connect(dbname="api_page", autocommit=True) as connection:
        query = connection.execute
        query("CREATE EXTENSION jobq")
        query("SELECT jobq.create_queue('q')")  # so that the metrics of queues appear
        objects = [Object(*row) for row in [*query(ROUTINES), *query(RELATIONS)]]
        return objects, query(SETTINGS).fetchall(), query("SELECT jobq.metrics()").fetchone()[0]


def main():
    objects, settings, metrics = read_server()
    public = [thing for thing in objects if thing.schema == "jobq" and thing.name[0] != "_"]
    for thing in public:
        if not thing.comment:
            sys.exit(f"jobq.{thing.name} has no COMMENT")
    files = {"doc/api.md": page(public, settings, metrics), "test/catalog.txt": catalog(objects)}
    for name, new in files.items():
        if sys.argv[1:] != ["--check"]:
            (ROOT / name).write_text(new, encoding="utf-8")
        elif (old := (ROOT / name).read_text(encoding="utf-8")) != new:
            print("\n".join(difflib.unified_diff(old.split("\n"), new.split("\n"), lineterm="")))
            sys.exit(f"{name} is out of date: run `make generate`, and read what has changed")


main()
