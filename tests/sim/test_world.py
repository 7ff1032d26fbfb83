"""The virtual internet: the same run for the same seed, NATs as they are, links as configured."""

from typing import Any

import pytest

from srpnode.sim import quantiles
from srpnode.sim.experiment import Experiment
from srpnode.sim.links import Links
from srpnode.sim.outcome import simulate
from srpnode.sim.scenario import complete, load
from srpnode.sim.world import World
from tests.support.core import inside

SMALL: dict[str, Any] = {
    "duration_s": 60,
    "network": {"duplicate": 0.01, "reorder": 0.05},
    "peers": {"count": 20, "lifetime_s": 40, "start_over_s": 2, "table": 64},
    "introducers": {"table": 256},
    "publish": {"start_s": 20, "every_s": 5, "watch_s": 10},
}
HARD = {
    "none": 0.2,
    "full_cone": 0.2,
    "address_restricted": 0.2,
    "port_restricted": 0.2,
    "symmetric": 0.2,
}


def run(seed: int, **changes: Any) -> dict[str, Any]:
    result = simulate(complete({**SMALL, **changes}), seed)
    for name in ("wall_s", "events_per_s", "peak_memory_bytes"):
        del result[name]
    return result


def test_same_seed_same_run() -> None:
    """Everything that happened, in order, and every figure."""
    first, second = run(7, nat=HARD), run(7, nat=HARD)
    assert first["trace"] == second["trace"]
    assert first == second


def test_another_seed_is_another_run() -> None:
    assert run(1)["trace"] != run(2)["trace"]


@pytest.mark.full
def test_a_failing_seed_replays() -> None:
    """What a check finds wrong in a row of seeds is found again with that seed alone."""
    lossy = {**SMALL, "network": {"loss": 0.4}}

    def failing(seed: int) -> tuple[str, int] | None:
        result = simulate(complete(lossy), seed)
        missing = sum(
            packet["wanted"] - packet["delivered"] for packet in result["packets_published"]
        )
        return (result["trace"], missing) if missing else None

    found = {seed: failure for seed in range(1, 4) if (failure := failing(seed))}
    assert found, "with 40 % loss some packet is missing somewhere"
    seed, failure = next(iter(found.items()))
    assert failing(seed) == failure, f"seed {seed} does not replay"


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_everybody_gets_everything(seed: int) -> None:
    """Who stays has every packet in the end. A lost copy waits for the next synchronisation."""
    result = run(seed, peers={"count": 20, "lifetime": "none", "start_over_s": 2, "table": 64})
    assert [packet["delivered"] for packet in result["packets_published"]] == [19] * 7


@pytest.mark.parametrize(
    ("kind", "wanted"),
    [
        ("none", 31),
        ("full_cone", 31),
        ("address_restricted", 15),
        ("port_restricted", 7),
        ("symmetric", 5),
    ],
)
def test_peers_find_their_nat(kind: str, wanted: int) -> None:
    nat = {name: float(name == kind) for name in HARD}
    peers = {"count": 8, "lifetime": "none", "start_over_s": 1, "table": 64}
    experiment = Experiment(
        complete({**SMALL, "network": {"loss": 0.0}, "peers": peers, "nat": nat}), 5
    )
    experiment.world.run(15_000_000)
    node = experiment.world.node(experiment.introducers[0])
    assert node is not None
    assert [peer["natType"] for peer in inside.peers_of(node) if not peer["indexed"]] == [
        wanted
    ] * 8


def test_peers_list_some_of_the_introducers() -> None:
    peers = {"count": 8, "lifetime": "none", "start_over_s": 1, "table": 64}
    experiment = Experiment(
        complete({**SMALL, "introducers": {"count": 6, "listed": 2}, "peers": peers}), 5
    )
    experiment.world.run(15_000_000)
    cores = {host: experiment.world.node(host) for host in experiment.identity}
    listed = {
        host: inside.gauges_of(core)["indexed"] for host, core in cores.items() if core is not None
    }
    assert [listed[host] for host in experiment.introducers] == [5] * 6
    assert [count for host, count in listed.items() if host not in experiment.introducers] == [
        2
    ] * 8


def test_a_nat_without_free_ports_drops_datagrams() -> None:
    """A symmetric NAT with few ports for many hosts loses datagrams, and the network goes on."""
    nat = {"none": 0.0, "symmetric": 1.0, "ports": 8, "hosts": 10}
    result = run(3, nat=nat)
    assert result["nat_exhausted"] > 0
    assert result["datagrams"] > 0


def test_datagrams_are_lost_duplicated_and_cut_off() -> None:
    result = run(4, fault=[{"kind": "partition", "at_s": 30, "for_s": 10, "share": 0.5}])
    sent = sum(group["sent"] for group in result["traffic"].values())
    assert 0.005 < result["lost"] / sent < 0.02
    assert 0.005 < result["duplicated"] / sent < 0.02
    assert result["cut"] > 0


def test_bandwidth_delays_and_drops() -> None:
    free = run(5)
    narrow = run(5, network={"up_bytes_per_s": 4000, "up_queue_ms": 100})
    assert free["overflowed"] == 0
    assert narrow["overflowed"] > 0


def test_latencies_have_the_given_median_and_99th_percentile() -> None:
    table = quantiles.log_normal(40_000, 250_000)
    assert table[2048] == 40_000
    assert abs(table[4055] - 250_000) < 2_000
    assert list(table) == sorted(table)


def test_exponential_has_its_mean() -> None:
    table = quantiles.exponential(24_000_000)
    assert abs(sum(table) / len(table) - 24_000_000) < 240_000


def test_unknown_nats_and_groups_are_refused() -> None:
    world = World(1, Links(quantiles.fixed(1000)))
    with pytest.raises(ValueError, match="no such NAT"):
        world.add_box(9)
    with pytest.raises(ValueError, match="no such group"):
        world.add_host(99)


@pytest.mark.full
def test_after_a_partition_packets_reach_everybody_as_before() -> None:
    """Introducers forget the other side meanwhile, and learn its clusters again."""
    result = simulate(load("partition", ["duration_s=480", "publish.watch_s=10"]), 1)
    healed_s = 180 + 120
    later = [p["in_720_ms"] for p in result["packets_published"] if p["at_s"] >= healed_s + 60]
    assert sum(later) / len(later) > 0.98
