"""Generates random walks with a Hypothesis state machine. See README.md."""

import argparse
import random
import re
import sys
import time
from contextlib import contextmanager

import hypothesis
import psycopg2
from hypothesis import strategies
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule, run_state_machine_as_test

import calls
import commands
import reach
from server import Server
from walk import END_OF_WALK, Walk

CALLS = 15000  # enough to exercise every argument
WALKS_OF_A_SEED = 10
STRETCHES_OF_A_WALK = 10
STEPS_OF_A_STRETCH = 20  # batched, because choosing a rule costs as much as running a step
FEWEST_STEPS = 100  # Hypothesis favors short walks, which would mostly be teardown
CALLS_OF_A_STEP = 1, 1, 2, 3, 4, 5, 6, 6
SEEDS = strategies.binary(min_size=8, max_size=8)


def begin_walk(server, options, switches, data):
    features = {name for name, byte in zip(calls.FEATURES, switches) if byte >= 128}
    walk = Walk(server, (features | set(options.always)) - set(options.without))
    for function, arguments in calls.first_calls(calls.Dice(data, walk)):
        walk.alone(function, **arguments)
    return walk


def take_step(walk, options, data, *drawn):
    """Runs one step. data selects the kind of step, and drawn holds the bytes for each call."""
    dice = calls.Dice(data, walk)
    fault = dice.maybe(None, 16, "second")
    if fault and dice.maybe(None, 1, True):
        fault = dice.pick("crash", "crash", "restore")
    if options.faults and fault == "second" and walk.second:
        walk.end_second(commits=dice.pick(True, True, False))
    elif options.faults and fault == "second":
        walk.begin_second(drawn)
    elif options.faults and fault:
        walk.restart(restores=fault == "restore")
    elif walk.model.having("dead") and dice.maybe("administration", 1, True):
        walk.pass_time(31 * 24 * 60)  # rule 7
    elif minutes := dice.maybe(None, 12, 5, 5, 5, 10, 20):
        walk.pass_time(minutes)
    elif drawn:
        first = dice.maybe(None, 8, *range(len(drawn)))
        undone = () if first is None else range(first, min(first + dice.pick(1, 2), len(drawn)))
        walk.transaction(drawn, undone, commits=not dice.maybe(None, 8, True))
    if dice.maybe(None, 5, True):
        walk.check_everything()


class Found(BaseException):
    """A model mismatch. As a BaseException it bypasses Hypothesis, since shrink() is faster."""

    def __init__(self, error, steps, script):
        self.steps = steps
        self.kind = re.sub(r"\[.*\]|\{.*\}|:[jt]\d+|\d+\b(?!:)", "_", str(error).splitlines()[0])
        self.script = [*script, *(f"-- {line}" for line in str(error).splitlines())]


@contextmanager
def watching(server, steps):
    try:
        yield
    except (AssertionError, psycopg2.Error) as error:
        raise Found(error, steps, server.script) from error


class Machine(RuleBasedStateMachine):
    """Mixes Hypothesis's draws into a random generator, so that every walk starts differently."""

    def __init__(self, server, options, generator):
        super().__init__()
        self.server, self.options, self.random, self.steps = server, options, generator, []

    @initialize(seed=SEEDS)
    def create_queues(self, seed):
        self.random.seed(self.random.randbytes(8) + seed)
        self.steps.append([self.random.randbytes(n) for n in (len(calls.FEATURES), calls.BYTES)])
        with watching(self.server, self.steps):
            self.walk = begin_walk(self.server, self.options, *self.steps[0])

    @rule(seed=SEEDS)
    def take_steps(self, seed):
        self.random.seed(self.random.randbytes(8) + seed)
        for _ in range(STEPS_OF_A_STRETCH):
            count = self.random.choice(CALLS_OF_A_STEP)
            self.steps.append([self.random.randbytes(calls.BYTES) for _ in range(1 + count)])
            with watching(self.server, self.steps):
                take_step(self.walk, self.options, *self.steps[-1])

    def teardown(self):
        if self.steps and not isinstance(sys.exc_info()[1], Found):
            while len(self.steps) < FEWEST_STEPS:
                self.take_steps(seed=b"")
            with watching(self.server, self.steps):
                self.walk.drain()


def run_seed(server, options, seed):
    """Runs the walks for one seed. Raises Found if the server and the model disagree."""
    settings = hypothesis.settings(
        max_examples=WALKS_OF_A_SEED,
        stateful_step_count=STRETCHES_OF_A_WALK,
        deadline=None,
        database=None,
        suppress_health_check=list(hypothesis.HealthCheck),
        phases=[hypothesis.Phase.generate],
        verbosity=hypothesis.Verbosity.quiet,
    )
    server.patience = options.patience
    generator = random.Random(seed)
    factory = hypothesis.seed(seed)(lambda: Machine(server, options, generator))
    run_state_machine_as_test(factory, settings=settings)


def shrink(server, options, found):
    """Minimizes a mismatch by removing steps and calls and by zeroing bytes.

    Every trial runs against the server, so we can afford only a few hundred. That is too few for
    Hypothesis's shrinker, but enough for delta debugging (Zeller and Hildebrandt, 2002).
    """
    # The mismatch outlasted the full timeout, so it is not scheduler lag. Don't wait again.
    server.patience, until = 0.01, time.monotonic() + options.shrink

    def try_instead(start, end, replacement):
        nonlocal found
        steps = found.steps[:start] + replacement + found.steps[end:]
        if steps == found.steps or time.monotonic() > until:
            return
        try:
            with watching(server, steps):
                walk = begin_walk(server, options, *steps[0])
                for step in steps[1:]:
                    take_step(walk, options, *step)
                if END_OF_WALK in found.script:
                    walk.drain()
                walk.check_everything()
        except Found as again:
            found = again if again.kind == found.kind else found

    for size in 64, 32, 16, 8, 4, 2, 1, 1:
        for n in reversed(range(1, len(found.steps), size)):
            try_instead(n, n + size, [])
        for n in reversed(range(1, len(found.steps) if size == 1 else 0)):
            for k in reversed(range(1, len(found.steps[n]))):
                try_instead(n, n + 1, [found.steps[n][:k] + found.steps[n][k + 1 :]])
    for size in 8, 1:
        for n, step in enumerate(found.steps):
            for k, at in [
                (k, at) for k, data in enumerate(step) for at in range(0, len(data), size)
            ]:
                parts = [bytearray(data) for data in found.steps[n]]
                parts[k][at : at + size] = bytes(len(parts[k][at : at + size]))
                try_instead(n, n + 1, [parts])
    return found


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--calls", type=int, default=CALLS, help="keep trying seeds until this many calls have run")
    add("--seed", default="1", help="the first seed, or random")
    add("--faults", action="store_true", help="add concurrent transactions, crashes and restores")
    add("--always", nargs="*", default=[], choices=calls.FEATURES, help="features to force on")
    add("--without", nargs="*", default=[], choices=calls.FEATURES, help="features to turn off")
    add("--differences", type=int, default=1, help="stop after this many mismatches")
    add("--shrink", type=float, default=60, help="seconds to spend minimizing a failing script")
    add("--patience", type=float, default=20, help="maximum scheduler lag in seconds")
    options = parser.parse_args()
    server, kinds, passed, failed = Server(), set(), 0, 0
    seed = random.randrange(10**9) if options.seed == "random" else int(options.seed)
    print(f"first seed: {seed}", flush=True)
    while Walk.totals["calls"] < options.calls and failed < options.differences:
        found = None
        try:
            run_seed(server, options, seed)
        except Found as difference:
            found = difference
        if found and found.kind not in kinds:
            kinds.add(found.kind)
            totals = Walk.totals.copy()
            print(f"mismatch after {totals['calls']} calls: {found.kind}", flush=True)
            print("\\set ON_ERROR_ROLLBACK on", *shrink(server, options, found).script, sep="\n")
            Walk.totals = totals
        if found:
            print(f"not ok - seed {seed}: {found.kind}", flush=True)
        seed, passed, failed = seed + 1, passed + (not found), failed + bool(found)
    print(", ".join(f"{n} {what}" for what, n in Walk.totals.items() if isinstance(what, str)))
    print("state table cells not covered by any walk:", reach.unreached_cells(Walk.totals))
    if Walk.totals["calls"] >= CALLS and not options.without:
        server.reset()
        unused = reach.unused(server, Walk.used)
        print(
            f"not ok - no walk uses {unused}"
            if unused
            else "ok - every argument is covered or exempt"
        )
        passed, failed = passed + (not unused), failed + bool(unused)
    try:
        with watching(server, []):
            commands.run_walks(server, seed)
        print("ok - SQL commands")
        passed += 1
    except Found as found:
        print(*found.script, f"not ok - SQL commands: {found.kind}", sep="\n")
        failed += 1
    print(f"{passed} passed, {failed} failed")
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
