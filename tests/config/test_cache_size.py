"""The default sizes of the cache and the archive follow the service's real memory and disk."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from srpnode.config.schema import Cache, Config, Listen
from srpnode.daemon.health import conditions
from srpnode.process import machine

MB = 1_000_000
TWO = Config(listen=[Listen(), Listen()])


@pytest.fixture(autouse=True)
def large_host(tmp_path, monkeypatch):
    """Neither file with the total is there yet, as in a sandbox."""
    monkeypatch.setattr(machine, "MEMINFO", tmp_path / "meminfo")
    monkeypatch.setattr(machine, "MEMINFO_COPY", tmp_path / "copy")
    monkeypatch.setattr(machine, "CGROUPS", tmp_path)
    monkeypatch.setattr(machine.os, "sysconf", {"SC_PHYS_PAGES": 2**24, "SC_PAGE_SIZE": 4096}.get)


def write_total(path, megabytes):
    path.write_text(f"MemTotal:  {megabytes * MB // 1024} kB\nMemFree:   1000 kB\n")


@pytest.mark.parametrize(
    ("memories", "size"),
    [
        ((256, 470, 537), 16),
        ((940, 1074), 32),
        ((1950, 2148), 128),
        ((3900, 4295), 256),
        ((7800, 8590, 64_000), 512),
    ],
)
def test_machines_of_one_type_get_one_size_that_fits(memories, size):
    for megabytes in memories:
        write_total(machine.MEMINFO, megabytes)
        assert machine.cache_bytes(TWO) == size * MB
        assert not list(conditions.memory(TWO, megabytes * MB))


def test_more_identities_share_the_same_memory():
    write_total(machine.MEMINFO, 2000)
    assert machine.cache_bytes(Config(listen=[Listen()] * 8)) == 32 * MB


@pytest.mark.parametrize("group", ["", "system.slice/srpnode.service"], ids=["container", "unit"])
def test_a_limit_of_the_container_or_the_service_counts_for_every_command(group):
    write_total(machine.MEMINFO, 64_000)
    (machine.CGROUPS / group).mkdir(parents=True, exist_ok=True)
    (machine.CGROUPS / group / "memory.max").write_text("1000000000\n")
    assert machine.cache_bytes(TWO) == 32 * MB


@pytest.mark.parametrize(
    ("own", "file", "text"),
    [
        ("0::/a/b", "a/b/memory.high", "512000000"),
        ("0::/a/b", "a/memory.high", "512000000"),
        ("0::/user.slice", "system.slice/srpnode.service/memory.high", "512000000"),
        ("4:memory:/a/b\n0::/", "memory/a/memory.limit_in_bytes", "512000000"),
        ("4:cpu,memory:/a/b", "memory/a/b/memory.limit_in_bytes", "512000000"),
        ("4:memory:/docker/1", "memory/memory.stat", "hierarchical_memory_limit 512000000"),
    ],
)
def test_every_kind_of_cgroup_limit_counts(tmp_path, monkeypatch, own, file, text):
    write_total(machine.MEMINFO, 8000)
    monkeypatch.setattr(machine, "OWN_CGROUPS", tmp_path / "own")
    machine.OWN_CGROUPS.write_text(f"{own}\n")
    (machine.CGROUPS / file).parent.mkdir(parents=True, exist_ok=True)
    (machine.CGROUPS / file).write_text(f"{text}\n")
    assert machine.cache_bytes(TWO) == 16 * MB


def test_the_sandbox_learns_an_lxc_limit_from_the_copy():
    write_total(machine.MEMINFO_COPY, 2000)
    assert machine.cache_bytes(TWO) == 128 * MB


def test_a_sandbox_without_the_copy_gets_the_smallest_size():
    assert machine.cache_bytes(TWO) == 16 * MB


def test_a_configured_size_applies_as_it_is():
    assert machine.cache_bytes(Config(cache=Cache(max_bytes=70_000))) == 70_000


@pytest.mark.parametrize("on_disk", [True, False])
def test_caches_and_budgets_fit_into_the_memory_just_above_each_step(monkeypatch, on_disk):
    config = replace(TWO, cache=Cache(on_disk=on_disk))

    def find_excess_bytes(megabytes):
        write_total(machine.MEMINFO, megabytes)
        monkeypatch.setattr(machine, "memory_bytes", lambda: megabytes * MB)
        shares = machine.HTTP_SHARE, machine.GATEWAY_SHARE
        budgets = sum(machine.budget_bytes(0, share, config) for share in shares)
        caches = 2 * machine.CACHE_MEMORY_FACTOR * (machine.cache_bytes(TWO) - 16 * MB)
        archive = 0 if on_disk else machine.ARCHIVE_MEMORY_FACTOR * machine.archive_bytes(config)
        assert not list(conditions.memory(config, megabytes * MB))
        return machine.RESERVED_BYTES + caches + archive + budgets - megabytes * MB

    memories = 512, 735, 1119, 1887, 3423, 6495, 64_000
    assert [each for each in memories if find_excess_bytes(each) > 0] == []


@pytest.mark.parametrize(
    ("memory_mb", "disk_mb", "cache", "archive_mb"),
    [
        (512, 10_000, Cache(), 2500),
        (512, 100_000, Cache(), 8192),
        (512, 0, Cache(), 24),
        (8192, 2000, Cache(), 768),
        (8192, 10_000, Cache(max_bytes=2000 * MB), 3000),
        (8192, 10_000, Cache(on_disk=False), 768),
        (8192, 10_000, Cache(on_disk=False, disk_bytes=5000 * MB), 768),
        (8192, 10_000, Cache(disk_bytes=5 * MB), 5),
    ],
)
def test_the_archive_suits_the_machine_and_holds_at_least_a_cache(
    tmp_path, monkeypatch, memory_mb, disk_mb, cache, archive_mb
):
    write_total(machine.MEMINFO, memory_mb)
    disks = {tmp_path: SimpleNamespace(total=disk_mb * MB, free=0)}
    monkeypatch.setattr(machine.shutil, "disk_usage", disks.get)
    config = replace(TWO, cache=cache, state_dir=str(tmp_path / "not/yet/there"))

    assert machine.archive_bytes(config) == archive_mb * MB


def test_a_sandbox_that_cannot_read_its_memory_keeps_a_large_archive(monkeypatch):
    monkeypatch.setattr(machine.shutil, "disk_usage", lambda _: SimpleNamespace(total=10**10))
    assert machine.archive_bytes(TWO) == 2500 * MB


def test_the_memory_warning_counts_an_archive_without_a_disk():
    def count_warnings(on_disk):
        config = replace(TWO, cache=Cache(max_bytes=100 * MB, on_disk=on_disk))
        return len(list(conditions.memory(config, 512 * MB)))

    assert (count_warnings(True), count_warnings(False)) == (0, 1)
