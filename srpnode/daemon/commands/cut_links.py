"""Names the rules that refuse a linked server. They apply to it as to any other address."""

from collections.abc import Iterable

from srpnode.config.schema import Config
from srpnode.daemon.commands.causes import Setup, check_address
from srpnode.daemon.node.rules import list_covering
from srpnode.daemon.state.blocks import Blocks


def find_remedies(config: Config, blocks: Blocks, addresses: Iterable[str]) -> dict[str, str]:
    """For each refused address, its rules and how to lift them."""
    remedies = {}
    for address in sorted(addresses):
        setup = Setup(config, blocks.rows(among=list_covering(address, config.web.network)))
        sentences = [f"{each.fact}. {each.remedy}" for each in check_address(setup, address)]
        if sentences:
            remedies[address] = " Also, ".join(sentences)
    return remedies


def list_warnings(config: Config, blocks: Blocks, addresses: Iterable[str]) -> list[str]:
    """A warning for each of these linked servers that a rule refuses."""
    return [
        f"the link to the server at {address} is cut, because {remedy}"
        for address, remedy in find_remedies(config, blocks, addresses).items()
    ]
