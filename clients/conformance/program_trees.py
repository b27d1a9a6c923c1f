"""Generates and shrinks random workflows, and computes their effects as plain functions.

A program is a list of nodes, and each node is a list that starts with its kind. README.md describes
them.
"""

import collections
import dataclasses
import itertools
import random

MAX_DEPTH = 3
MAX_ATTEMPTS = 5  # a step that fails this often has run out of attempts
KEYS = ["alice", "bob", "z", "carol", "ab", "é"]
# The share of effects that fail finally, with and without a catch around them.
CAUGHT_RATE, UNCAUGHT_RATE = 0.35, 0.05
# A graceful deploy's grace period fits any step many times over, but not a chain of slow ones.
GRACE_MS, SLOW_STEP_MS, SLOW_STEPS = 1500, 100, 18


@dataclasses.dataclass(frozen=True)
class Position:
    """What a node may do, given the nodes around it."""

    depth: int = 0
    may_wait: bool = True  # false if a parallel branch may be waiting
    is_beside_wait: bool = False
    may_recover: bool = True  # whether a step may fail once, and then succeed
    may_exhaust: bool = False  # whether a step may use up the job's attempts
    final_rate: float = 0
    in_loop: bool = False
    in_child: bool = False


class Generator:
    """Builds one program. Every label starts with `key`, so that programs can share a worker.

    A job's steps share its attempts. So no step has a passing error while another one may be using
    them up, either in a parallel branch or in a transaction that `rolls_back`. A transaction also
    cannot wait.
    """

    def __init__(self, seed, key, retries=True, rolls_back=False, signals=True, run="fail"):
        holds = run in ("cancel", "deploy", "crash")
        self.random, self.key = random.Random(seed), key
        self.labels = (f"{key}n{n}" for n in itertools.count(1))
        self.signals, self.rolls_back = signals and not rolls_back, rolls_back
        self.is_interrupted = holds or run == "graceful"
        self.has_checkpoint = False  # in the current round
        self.pages_in_steps = seed % 2 == 0  # a job can't also use a checkpoint outside steps
        self.candidates = []  # the options of the effects that could hold
        exhausts = self.random.random() < 0.3
        position = Position(
            may_wait=not rolls_back,
            may_recover=retries and not (exhausts and rolls_back),
            may_exhaust=exhausts,
            final_rate=0 if self.is_interrupted else UNCAUGHT_RATE,
        )
        rounds = [self.round(position) for _ in range(self.random.choice([0, 0, 1, 2]))]
        self.program = self.round(position) if rounds else self.body(position, most=4)
        if holds:
            last = [self.effect(Position(may_recover=False)) for _ in range(2)]
            # In every third program, the handler returns normally after the abort.
            swallows_abort = seed % 3 == 0
            self.program += [["ignore", last]] if swallows_abort else last
            (last[0][2] if swallows_abort else self.random.choice(self.candidates))["hold"] = True
        for earlier in rounds:
            self.program = [*earlier, ["continue", self.program]]
        if not rolls_back:
            self.limit_effects(run)
        if run == "graceful":
            self.prepare_for_deploys(is_slow=seed % 8 == 1)
        elif run == "replace" and seed % 2 == 1:
            # The provider has seen this job's key, although the job has saved nothing.
            self.program.insert(
                0, ["effect", next(self.labels), {"ms": 0, "fail": 1, "lost": True}]
            )

    def round(self, position):
        """Every round uses the same names, so whatever an earlier one left behind would show."""
        self.has_checkpoint = False
        inbox = [["wait", f"{self.key}inbox", None]] * self.signals
        return [["step", f"{self.key}round", self.body(position)], *inbox, *self.body(position, 1)]

    def limit_effects(self, run):
        """Gives some effects their own attempts, of which those that fail finally use all.

        An abort or a failure in another branch could interrupt any step, so such programs get a
        limit that they never reach.
        """
        is_exact = run in ("fail", "crash", "replace") and not contains(self.program, "parallel")
        for options in [node[2] for node in walk(self.program) if node[0] == "effect"]:
            if self.random.random() < (0.2 if options.get("hold") else 0.6):
                continue
            if not is_exact:
                options["limit"] = 99
            elif is_final(options):
                options["limit"] = options["fail"] = 1 if options.pop("discard", False) else 2
            else:
                spare = self.random.choice([0, 0, 1]) if options.get("hold") else 0
                options["limit"] = options.get("fail", 0) + 1 + spare

    def prepare_for_deploys(self, is_slow: bool) -> None:
        """Leaves most effects no attempt to spare, and lets an abort cut them short."""
        for options in [node[2] for node in walk(self.program) if node[0] == "effect"]:
            options |= {"ms": self.random.choice([1, 10, 40]), "abortable": True}
            if not is_final(options) and self.random.random() < 0.7:
                options["limit"] = options.get("fail", 0) + 1
        slow = {"ms": SLOW_STEP_MS, "abortable": True, "limit": 1}
        self.program[:0] = [
            ["effect", next(self.labels), slow] for _ in range(SLOW_STEPS * is_slow)
        ]

    def body(self, position, most=2):
        return [self.node(position) for _ in range(self.random.randint(1, most))]

    def node(self, position):
        makers = [self.effect] * 5 + [self.wait] * 2 * position.may_wait
        if position.depth < MAX_DEPTH:
            makers += [self.step, self.parallel, self.parallel, self.try_, self.try_, self.each]
            makers += [self.ignore, self.rescue, self.rescue]
            makers += [self.children, self.start] * (position.may_wait and not position.in_child)
        # A loop may repeat a wait's name, which is fatal after a checkpoint.
        if self.pages_in_steps and not position.in_loop:
            makers += [self.pages] * 2
        elif not (self.has_checkpoint or position.in_loop or position.in_child):
            makers.append(self.pages)
        return self.random.choice(makers)(dataclasses.replace(position, depth=position.depth + 1))

    def effect(self, position):
        options = {"ms": self.random.choice([0, 0, 1, 4, 10])}
        if self.random.random() < position.final_rate:
            # Either way, the step would succeed if it ran again after its final failure.
            exhausts = position.may_exhaust and self.random.random() < 0.7
            options |= {"fail": MAX_ATTEMPTS} if exhausts else {"fail": 1, "discard": True}
        elif position.may_recover and self.random.random() < 0.25:
            options |= {"fail": 1, "tries": self.random.choice([1, 1, 1, 2])}
        if not self.rolls_back and self.random.random() < 0.4:
            options["lost"] = True
        if not (position.in_child or is_final(options)):
            self.candidates.append(options)
        return ["effect", next(self.labels), options]

    def step(self, position):
        return ["step", next(self.labels), self.body(position)]

    def parallel(self, position):
        """One branch may either wait, or fail finally and leave the others running."""
        may_fail = position.final_rate > 0 and not self.is_interrupted
        fails = may_fail and self.random.random() < 0.4
        if position.may_exhaust:
            exhausts = not fails and self.random.random() < 0.5
            position = dataclasses.replace(position, may_recover=False, may_exhaust=exhausts)
        others = dataclasses.replace(position, may_wait=False, final_rate=0)
        if position.may_wait:
            others = dataclasses.replace(others, is_beside_wait=True)
        branches = [self.body(others) for _ in range(self.random.randint(1, 2))]
        main = dataclasses.replace(position, **{"may_wait": False} if fails else {"final_rate": 0})
        branches.insert(self.random.randint(0, len(branches)), self.body(main))
        return ["parallel", branches]

    def try_(self, position):
        catches, cleans_up = self.random.choice([(True, False), (False, True), (True, True)])
        body = self.body(position)
        return ["try", body, *(self.body(position) if has else [] for has in (catches, cleans_up))]

    def ignore(self, position):
        caught = dataclasses.replace(position, may_wait=False, final_rate=CAUGHT_RATE)
        return ["ignore", self.body(caught)]

    def rescue(self, position):
        body = self.body(dataclasses.replace(position, final_rate=CAUGHT_RATE))
        return ["rescue", body, self.body(position)]

    def each(self, position):
        keys = self.random.sample(KEYS, self.random.randint(2, 3))
        body = self.body(dataclasses.replace(position, in_loop=True))
        return ["each", next(self.labels), keys, body]

    def wait(self, _):
        """A wait with no timeout gets its signal in advance. The others suspend the job."""
        is_signaled = self.signals and self.random.random() < 0.3
        return ["wait", next(self.labels), None if is_signaled else self.random.choice([5, 20])]

    def child_body(self, position):
        position = dataclasses.replace(position, in_child=True, may_wait=False)
        next_round = [["continue", self.body(position)]] if self.random.random() < 0.2 else []
        return self.body(position) + next_round

    def children(self, position):
        bodies = [self.child_body(position) for _ in range(self.random.randint(1, 2))]
        return ["children", next(self.labels), bodies]

    def start(self, position):
        return ["start", next(self.labels), self.child_body(position), self.body(position)]

    def pages(self, position):
        """Beside a wait, the loop must be in a step, or replaying that wait may be fatal."""
        self.has_checkpoint = True
        loop = ["pages", next(self.labels), self.random.randint(1, 3)]
        needs_step = self.pages_in_steps or position.is_beside_wait
        return ["step", next(self.labels), [loop]] if needs_step else loop


def is_final(options):
    """Returns whether an effect with these options is meant to fail finally."""
    return options.get("discard") or options.get("fail", 0) in (MAX_ATTEMPTS, options.get("limit"))


def is_interrupted(options):
    """Returns whether an effect is killed during its last start."""
    return options.get("hold") and options.get("limit") == options.get("fail", 0) + 1


def bodies_of(node):
    """Returns the lists of nodes that are nested in a node."""
    kind = node[0]
    if kind in ("parallel", "children"):
        return node[-1]
    counts = {"try": 3, "rescue": 2, "start": 2, "ignore": 1, "step": 1, "each": 1, "continue": 1}
    count = counts.get(kind)
    return node[-count:] if count else []


def walk(body, unroll=False):
    """Yields all nodes. With `unroll`, it yields those in a loop once per round."""
    for node in body:
        yield node
        for nested in bodies_of(node) * (len(node[2]) if unroll and node[0] == "each" else 1):
            yield from walk(nested, unroll)


def contains(body, kind):
    return any(node[0] == kind for node in walk(body))


def signals_for(program):
    """Returns enough (name, payload) pairs for whichever of the program's waits are reached."""
    names = collections.Counter(
        node[1] for node in walk(program, unroll=True) if node[0] == "wait" and node[2] is None
    )
    return [(name, {"signal": name, "n": n}) for name in names for n in range(names[name])]


def attempts_for_transaction(program):
    """Returns enough attempts for a handler whose steps roll back, and so never restore any."""
    effects = [node[2] for node in walk(program, unroll=True) if node[0] == "effect"]
    if any(options.get("fail") == MAX_ATTEMPTS for options in effects):
        return MAX_ATTEMPTS
    return 1 + sum("fail" in options for options in effects)


def with_body(node, index, body):
    """Returns a copy of a node in which bodies_of(node)[index] is replaced."""
    bodies = [*bodies_of(node)[:index], body, *bodies_of(node)[index + 1 :]]
    if node[0] in ("parallel", "children"):
        return [*node[:-1], bodies]
    return [*node[: -len(bodies)], *bodies]


def reductions(body):
    """Yields the programs that result from removing one node, or replacing it with its body."""
    for i, node in enumerate(body):
        variants = [[], *bodies_of(node)[: {"try": 1, "continue": 0}.get(node[0])]]
        if node[0] == "step" and node[2] and node[2][0][0] == "pages":
            variants.pop()  # the loop may need a checkpoint of its own
        for index, nested in enumerate(bodies_of(node)):
            variants += [[with_body(node, index, smaller)] for smaller in reductions(nested)]
        yield from (body[:i] + variant + body[i + 1 :] for variant in variants)


def as_stored(value):
    """Orders an object's keys as jsonb does."""
    return dict(sorted(value.items(), key=lambda item: (len(item[0].encode()), item[0].encode())))


class Failed(Exception):
    """A step or child job has failed finally.

    For a step, the arguments are its name, the message, and whether it was interrupted.
    """


class PlainRun:
    """Runs a program as a plain function, in which nothing is retried or suspended.

    `throws(name, options)` decides whether an effect that is meant to fail finally does so. The
    child calls in `failed_calls` fail even if their children succeed.
    """

    def __init__(self, program, throws, failed_calls=()):
        self.throws = throws
        self.effects = {}  # by name, the value that each effect receives
        self.lost_responses = collections.Counter()  # how often an effect may be sent in vain
        self.optional = set()  # effects that a failure in a parallel branch may prevent
        self.failed_steps = {}  # by name, the options of each effect that has thrown
        self.failed_calls = set(failed_calls)
        self.unsaved = set()  # the failures that the current job has not gone on from
        self.retriable = set()  # the failures that were unsaved when their job died
        self.signals_read = collections.Counter()
        self.held = set()  # the labels of the effects that have been interrupted
        self.state, self.result = self.job(program, "")

    def job(self, body, suffix):
        parents, self.unsaved = self.unsaved, set()
        try:
            return "completed", self.sequence(body, None, suffix)
        except Failed:
            self.retriable |= self.unsaved
            return "dead", None
        finally:
            self.unsaved = parents

    def sequence(self, body, value, suffix):
        for kind, *arguments in body:
            value = getattr(self, "run_" + kind)(value, suffix, *arguments)
        return value

    def run_effect(self, value, suffix, label, options):
        name = label + suffix
        self.unsaved.clear()
        if options.get("lost"):
            self.effects[name] = value
            self.lost_responses[name] = options.get("fail", 0) + options.get("hold", 0)
        if is_final(options) and self.throws(name, options):
            self.failed_steps[name] = options
            self.unsaved.add(name)
            raise Failed(name, f"injected failure in {name}", False)
        if is_interrupted(options) and label not in self.held:
            self.held.add(label)
            raise Failed(name, f'step "{name}" was interrupted, and has no attempts left', True)
        self.effects[name] = value
        return as_stored({"name": name, "id": 1})

    def run_step(self, value, suffix, label, body):
        self.unsaved.clear()
        try:
            result = self.sequence(body, value, suffix)
        except Failed as failed:
            if not failed.args:
                raise  # a child's failure passes through
            raise Failed(label + suffix, *failed.args[1:]) from None
        self.unsaved.clear()
        return result

    def run_parallel(self, value, suffix, branches):
        results, failure, completed = [], None, set()
        for branch in branches:
            before = set(self.effects)
            try:
                results.append(self.sequence(branch, value, suffix))
                completed |= self.effects.keys() - before
            except Failed as failed:
                failure = failed
        if failure:
            self.optional |= completed
            raise failure
        return results

    def run_try(self, value, suffix, body, on_error, cleanup):
        try:
            return self.sequence(body, value, suffix)
        except Failed:
            self.sequence(on_error, value, suffix)
            raise
        finally:
            self.sequence(cleanup, value, suffix)

    def run_ignore(self, value, suffix, body):
        try:
            return self.sequence(body, value, suffix)
        except Failed:
            return None

    def run_rescue(self, value, suffix, body, fallback):
        try:
            return self.sequence(body, value, suffix)
        except Failed as failed:
            return self.sequence(fallback, list(failed.args), suffix)

    def run_each(self, _, suffix, __, keys, body):
        self.unsaved.clear()
        loaded = as_stored(dict.fromkeys(keys, 1))
        for i, key in enumerate(loaded):
            self.sequence(body, key, f"{suffix}.{i}")
        return loaded

    def run_wait(self, _, __, name, timeout):
        self.unsaved.clear()
        if timeout is not None:
            return None
        self.signals_read[name] += 1
        return as_stored({"signal": name, "n": self.signals_read[name] - 1})

    def results_of(self, name, children):
        self.unsaved.clear()
        if name in self.failed_calls or any(state == "dead" for state, _ in children):
            self.failed_calls.add(name)
            self.unsaved.add(name)
            raise Failed
        return [result for _, result in children]

    def run_children(self, _, suffix, label, bodies):
        return self.results_of(label + suffix, [self.job(body, suffix) for body in bodies])

    def run_start(self, value, suffix, label, child_body, body):
        self.unsaved.clear()
        child = self.job(child_body, suffix)
        meanwhile = self.sequence(body, value, suffix)
        return [*self.results_of(label + suffix, [child]), meanwhile]

    def run_continue(self, _, suffix, body):
        self.unsaved.clear()
        return self.sequence(body, None, suffix)

    def run_pages(self, value, suffix, label, count):
        for page in range(1, count + 1):
            self.run_effect(value, suffix, f"{label}.{page}", {})
        return as_stored({"page": count, "at": label})
