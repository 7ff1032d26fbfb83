"""Checks that the calls on one value are linearizable, from the reports of caller.py.

Each version is unique, and each function reports which version it got. So no search is needed.
A version has taken effect if anybody has seen it or one of its descendants. These versions must
form chains, each of which starts with a `set` or with the missing value:

1. No version has two successors, no call takes effect twice, and no refused call at all.
2. The calls of a chain have one possible order, and none ends before an earlier one starts.
3. No two chains must each come before the other.
4. A member's calls follow its earlier changes, and a listener never goes back.
5. A call's outcome is that of its function's last run, so no two calls take the same job.

A change with an unknown outcome may take effect late, but before its member's next successful call.
"""

import itertools
import math
from collections import Counter, defaultdict
from dataclasses import dataclass


@dataclass(eq=False)
class Call:
    name: str
    member: str
    kind: str
    timeout_s: float
    start_s: float
    end_s: float = math.inf
    outcome: str = "unreported"
    result: str | None = None
    last_made: str | None = None


class History:
    """`runs` has the reports of each process, as (kind, facts) in their order."""

    def __init__(self, runs):
        self.calls = {}
        self._makers = {}  # the call that has made each version
        self._parents = {}  # of the versions that functions have made
        self._jobs = Counter()  # how often each was taken by the last run of a confirmed call
        self._listeners = []  # the versions that each one has seen
        for reports in runs:
            self._listeners.append([])
            for kind, (_, *facts) in reports:
                self._take(kind, *facts)
        self._places = {None: (None, 0)}  # of versions that took effect: their chain, and depth
        confirmed = [call for call in self.calls.values() if call.outcome == "confirmed"]
        for version in itertools.chain((call.result for call in confirmed), *self._listeners):
            self._place(version)
        # A reader's rank is just after that of the version's maker.
        self._ranks = {}
        for call in confirmed:
            chain, depth = self._places[call.result]
            self._ranks[call] = chain, depth + 0.5
        self._ranks |= {self._makers[each]: at for each, at in self._places.items() if each}
        self._chains = defaultdict(list)
        for call, (chain, _) in sorted(self._ranks.items(), key=lambda item: item[1][1]):
            self._chains[chain].append(call)
        self._deadlines_s = {call: self._find_deadline_s(call) for call in self._ranks}

    def check(self):
        """Raises AssertionError."""
        self._check_effects()
        self._check_last_runs()
        for calls in self._chains.values():
            self._check_times(calls)
        for one, other in itertools.combinations(self._chains, 2):
            is_cycle = self._must_precede(one, other) and self._must_precede(other, one)
            assert not is_cycle, f"stale or lost: the versions from {one} and {other} overlap"
        self._check_members()
        self._check_unknown()
        for versions in self._listeners:
            for old, new in itertools.pairwise(versions):
                is_back = self._is_before(self._places[new], self._places[old])
                assert not is_back, f"a listener went back from {old} to {new}"

    def count_outcomes(self):
        return Counter(call.outcome for call in self.calls.values())

    def find_merged(self):
        """The calls whose function got a version that was never stored, which only a merge does."""
        unstored = (each for each, parent in self._parents.items() if parent not in self._places)
        return [self._makers[each] for each in unstored]

    def _take(self, kind, *facts):
        if kind == "started":
            call = self.calls[facts[0]] = Call(*facts)
            if call.kind == "set":
                self._makers[call.name] = call
        elif kind == "made":
            name, version, self._parents[version] = facts
            self._makers[version] = self.calls[name]
            self.calls[name].last_made = version
        elif kind == "worked":
            self._jobs[facts[0][-1]] += 1
        elif kind == "seen":
            self._listeners[-1].append(facts[0])
        else:
            call = self.calls[facts[0]]
            call.outcome, call.end_s = kind, facts[1]
            call.result = facts[2] if kind == "confirmed" else None

    def _place(self, version):
        unplaced = []
        while version not in self._places and version in self._parents:
            unplaced.append(version)
            version = self._parents[version]
        chain, depth = self._places.setdefault(version, (version, 0))
        for distance, each in enumerate(reversed(unplaced), 1):
            self._places[each] = chain, depth + distance

    def _find_deadline_s(self, call):
        """By when the call has taken effect."""
        if call.outcome != "unknown":
            return call.end_s
        return min((each.end_s for each in self._find_later(call)), default=math.inf)

    def _find_later(self, call):
        """The successful calls that its member has started after its end."""
        own = (each for each in self.calls.values() if each.member == call.member)
        return [each for each in own if each.outcome == "confirmed" and each.start_s > call.end_s]

    def _check_effects(self):
        versions = defaultdict(list)
        for version, place in self._places.items():
            versions[place].append(version)
        forks = [each for each in versions.values() if len(each) > 1]
        assert not forks, f"lost update: each of {forks[0]} has replaced the same version"
        makers = Counter(self._makers[version] for version in self._places if version)
        for call, count in makers.items():
            assert count == 1, f"applied twice: {call}"
            assert call.outcome != "refused", f"refused, but stored: {call}"
        for call in self.calls.values():
            if call.outcome == "confirmed" and call.kind in ("set", "update"):
                assert self._makers.get(call.result) is call, f"not its own result: {call}"

    def _check_last_runs(self):
        for call in self.calls.values():
            if call.outcome == "confirmed" and call.kind == "update":
                assert call.result == call.last_made, f"not its last run: {call}"
        repeated = [job for job, count in self._jobs.items() if job and count > 1]
        assert not repeated, f"taken twice: {repeated}"

    def _check_times(self, calls):
        latest = None  # the call of a lower rank that has started last
        for _, group in itertools.groupby(calls, self._ranks.get):
            equals = list(group)
            for call in equals if latest else ():
                is_stale = self._deadlines_s[call] < latest.start_s
                assert not is_stale, f"stale: {latest} misses the earlier {call}"
            latest = max(filter(None, [latest, *equals]), key=lambda call: call.start_s)

    def _must_precede(self, chain, other):
        """Whether a call of one chain has ended before a call of the other has started."""
        if chain is None:  # the value was missing from the beginning
            return True
        first_end_s = min(map(self._deadlines_s.get, self._chains[chain]))
        return any(first_end_s < call.start_s for call in self._chains.get(other, ()))

    def _is_before(self, one, other):
        """Whether a place or rank is certainly before another."""
        if one[0] == other[0]:
            return one[1] < other[1]
        return self._must_precede(one[0], other[0])

    def _check_members(self):
        last_changes = {}  # by member
        for call in self.calls.values():
            if call.outcome == "confirmed":
                if change := last_changes.get(call.member):
                    has_overtaken = self._is_before(self._ranks[call], self._ranks[change])
                    assert not has_overtaken, f"{call} has overtaken {change}"
                if self._makers.get(call.result) is call:
                    last_changes[call.member] = call

    def _check_unknown(self):
        for change in (each for each in self._ranks if each.outcome == "unknown"):
            for call in self._find_later(change):
                has_overtaken = self._is_before(self._ranks[call], self._ranks[change])
                assert not has_overtaken, f"{call} has overtaken the unknown {change}"
