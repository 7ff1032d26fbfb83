"""The Wireshark dissector among the package's examples, in tshark, against our decoder."""

import json
import os
import shutil
import struct
import subprocess
import tempfile
from ipaddress import IPv4Address
from pathlib import Path
from socket import IPPROTO_UDP

import pytest

from srpnode.core import codec
from srpnode.net.driver import SELF_TEST
from tests.support.base import needs
from tests.support.wire.vectors import MAXIMA, datagram, frame, load, verdict_on

pytestmark = [pytest.mark.full, needs.program("tshark")]

DISSECTOR = needs.ROOT / "packaging/debian/examples/srp.lua"
NUMBERS = "type", "clock", "hops", "index", "ttl"
PROBLEMS = "truncated", "too_long", "unknown_type", "other_version"
FIELDS = "version", *NUMBERS, *codec.FIELDS, "json", "padding", *PROBLEMS
NOBODY = 65534
LUA_ERROR = "_ws.lua.error"
PROBLEMS_BY_VERDICT = {
    "short": [["truncated"]],
    "length": [["truncated"], ["too_long"]],
    "type": [["unknown_type"]],
    "version": [["other_version"]],
}

PCAP_MAGIC = 0xA1B2C3D4
LINKTYPE_IPV4 = 228
IPV4_WITHOUT_OPTIONS = 0x45
IP_BYTES, UDP_BYTES = 20, 8
LOOPBACK = IPv4Address("127.0.0.1").packed
MAGIC_BYTES = 4

CLUSTER = bytes(range(32))
JOIN = frame(
    codec.JOIN, b'{"natType":31}', {"cluster_id": CLUSTER, "usr1": b"", "sig": b"signature"}
)


def record(payload, port=3511, captured_bytes=None, source_port=50_000):
    """A UDP datagram as a record of a pcap file, which may hold only the start of the payload."""
    udp = struct.pack(">4H", source_port, port, UDP_BYTES + len(payload), 0)
    size = IP_BYTES + UDP_BYTES + len(payload)
    ip = struct.pack(">BxH4xBB2x", IPV4_WITHOUT_OPTIONS, size, 64, IPPROTO_UDP) + 2 * LOOPBACK
    captured = ip + udp + payload[:captured_bytes]
    return struct.pack("<8xII", len(captured), size) + captured


def run_tshark(records, *options):
    """tshark 4.4 ignores Lua scripts under user ID 0, so root runs it as an ordinary user."""
    head = struct.pack("<IHH8xII", PCAP_MAGIC, 2, 4, 0xFFFF, LINKTYPE_IPV4)
    user = os.geteuid() or NOBODY
    # That user can reach neither pytest's folders nor every checkout.
    with tempfile.TemporaryDirectory() as folder:
        script, capture = Path(folder, DISSECTOR.name), Path(folder, "capture.pcap")
        script.write_bytes(DISSECTOR.read_bytes())
        capture.write_bytes(head + b"".join(records))
        for path in (folder, script, capture):
            shutil.chown(path, user)
        result = subprocess.run(
            ["tshark", "-n", "-X", f"lua_script:{script}", "-r", capture, *options],
            user=user,
            group=os.getegid() or NOBODY,
            # An empty home has no preferences or plugins.
            env={"PATH": os.environ["PATH"], "HOME": folder, "LC_ALL": "C.UTF-8"},
            capture_output=True,
            encoding="utf-8",
            check=False,
        )
    assert result.returncode == 0, result.stderr
    assert "Lua" not in result.stderr
    return result.stdout


def dissect(records, *options):
    """For each packet, the dissector's fields as text, by their names without `srp.`."""
    names = [LUA_ERROR, *(f"srp.{name}" for name in FIELDS)]
    output = run_tshark(records, "-Tjson", *(f"-e{name}" for name in names), *options)
    packets = [packet["_source"]["layers"] for packet in json.loads(output)]
    assert [number for number, packet in enumerate(packets) if LUA_ERROR in packet] == []
    return [
        {name.removeprefix("srp."): value for name, (value,) in packet.items()}
        for packet in packets
    ]


def decode(data):
    """What dissect() must return for a complete packet, apart from `json`."""
    packet = codec.decode(data)
    values = {name: packet[name] for name in codec.FIELDS if packet[name] != codec.UNSET}
    values["padding"] = data[packet["size"] :]
    numbers = {name: str(packet[name]) for name in NUMBERS}
    return {"version": "6", **numbers} | {name: it.hex() for name, it in values.items() if it}


def list_problems(packet):
    return [name for name in PROBLEMS if name in packet]


def agrees_with_decoder(packet, data):
    verdict = verdict_on(data)
    if verdict == "magic" or len(data) < MAGIC_BYTES:
        return packet == {}
    if verdict in PROBLEMS_BY_VERDICT:
        return list_problems(packet) in PROBLEMS_BY_VERDICT[verdict]
    expected = decode(data)
    if ends_inside_sig(data):  # the decoder accepts that
        expected.pop("sig", None)
        expected["truncated"] = packet.get("truncated", "missing")
    return {name: value for name, value in packet.items() if name != "json"} == expected


def ends_inside_sig(data):
    return codec.decode(data + b"\0")["size"] > len(data)


def test_every_vector_has_the_fields_or_the_problem_that_the_decoder_finds():
    vectors = [*load("packets"), *load("verdicts")]

    packets = dissect([record(datagram(vector)) for vector in vectors])

    assert {
        vector["name"]: packet
        for vector, packet in zip(vectors, packets, strict=True)
        if not agrees_with_decoder(packet, datagram(vector))
    } == {}


def test_a_json_message_is_shown_as_text_and_no_other_message_is():
    head, fragment, _ = codec.split(bytes(2000), ts=1)
    samples = [datagram(vector) for vector in load("packets") if "json" in vector]
    samples += [frame(codec.QUERY, '{"name":"Zoë"}'.encode()), codec.encode(codec.PUBLISH, **head)]
    opaque = [codec.encode(codec.PUBLISH, **fragment), frame(codec.SYNC, b"{}")]

    packets = dissect(map(record, samples + opaque))

    texts = [codec.decode(data)["message"].decode() for data in samples]
    assert [packet.get("json") for packet in packets] == [*texts, None, None]


def test_each_field_may_be_as_long_as_the_decoder_allows_and_no_longer():
    def fill(name, size):
        return frame(codec.SYNC, b"x" * size if name == "message" else b"", {name: b"x" * size})

    full = [fill(name, size) for name, size in MAXIMA.items()]
    overfull = [fill(name, size + 1) for name, size in MAXIMA.items()]

    packets = dissect(map(record, full + overfull))

    assert packets[: len(full)] == [decode(data) for data in full]
    assert [list_problems(packet) for packet in packets[len(full) :]] == [["too_long"]] * len(full)


@pytest.mark.parametrize("culprit", ["datagram", "capture"])
def test_a_packet_that_is_cut_anywhere_is_marked_and_keeps_its_complete_fields(culprit):
    records = [
        record(JOIN[:size]) if culprit == "datagram" else record(JOIN, captured_bytes=size)
        for size in range(MAGIC_BYTES, len(JOIN))
    ]
    whole = decode(JOIN) | {"json": '{"natType":31}'}
    is_marked = f'srp.truncated && _ws.expert.message contains "the {culprit} ends"'

    packets = dissect(records, "-Y", is_marked)

    shown = [{name: it for name, it in each.items() if name != "truncated"} for each in packets]
    assert len(shown) == len(records)
    assert [packet for packet in shown if not packet.items() <= whole.items()] == []
    assert {*whole} - {*shown[-1]} == {"sig"}


def test_the_magic_is_recognised_on_any_port_and_other_traffic_is_left_alone():
    ports = 53, 123, 443, 3478, 3511, 5353, 65535
    dns_query = struct.pack(">6H", 1, 0x100, 1, 0, 0, 0) + b"\x07example\0\0\1\0\1"
    records = [*(record(JOIN, port) for port in ports), record(dns_query, 53)]

    output = run_tshark(records, "-Tfields", "-e_ws.col.Protocol")

    assert output.split() == ["SRP"] * len(ports) + ["DNS"]


@pytest.mark.parametrize(
    ("condition", "summary"),
    [
        ('srp.type == "join"', "join cluster=0001020304050607"),
        (f"srp.cluster_id == {CLUSTER.hex(':')}", "join cluster=0001020304050607"),
        ('streamrelay && json.key == "natType"', "join cluster=0001020304050607"),
        ("srp.version != 6", "ping [Wire version 2, not 6]"),
    ],
)
def test_a_filter_finds_its_packet(condition, summary):
    samples = frame(codec.PING, b"{}"), JOIN, frame(codec.PING, b"{}", version=2)

    output = run_tshark(map(record, samples), "-Y", condition, "-Tfields", "-e_ws.col.Info")

    assert output.splitlines() == [summary]


def test_the_packets_of_a_refill_are_named():
    kinds = {"usr1": b"\6"}, {"usr1": b"\7"}, {"hops": 0x81000007}, {"usr1": b"\1"}
    records = [record(codec.encode(codec.SYNC, **fields)) for fields in kinds]

    names = run_tshark(records, "-Tfields", "-e_ws.col.Info").splitlines()

    assert names == ["sync cache request", "sync cache listing", "sync cache copy", "sync"]


def test_a_self_test_is_named_and_is_no_packet_of_another_version():
    records = record(SELF_TEST, source_port=3511), record(SELF_TEST), record(JOIN, source_port=3511)

    summaries = run_tshark(records, "-Tfields", "-e_ws.col.Info")
    found = run_tshark(records, "-Y", "srp.version != 6", "-Tfields", "-eframe.number")

    assert summaries.splitlines() == [
        "self-test of a node",
        "packet [Wire version 0, not 6]",
        "join cluster=0001020304050607",
    ]
    assert found.split() == ["2"]


@pytest.mark.parametrize(("octets", "version"), [("0200", 2), ("0403", 4), ("0600", 1536)])
def test_the_version_of_socket_0_4_has_one_byte(octets, version):
    (packet,) = dissect([record(JOIN[:5] + bytes.fromhex(octets) + JOIN[7:])])

    assert (packet["version"], list_problems(packet)) == (str(version), ["other_version"])
