"""The steps that start, break and restore the server."""

import signal

from api import Refused
from waiting import Failure
from world import World

from .syntax import step


@step(r"run (\d+) nodes?(?: with (.+))?")
def run_nodes(world: World, count: str, settings: str | None) -> None:
    world.cluster.reserve_nodes(int(count))
    world.cluster.bootstrap((settings or "").split())


@step(r"run 1 node whose files pass through (\w+)'s link")
def run_node_behind_link(world: World, user: str) -> None:
    world.cluster.reserve_nodes(1)
    world.cluster.bootstrap([f"media.url={world.device(user).link.http_url}"])


@step(r"(kill|stop) node (\d+)")
def end_node(world: World, how: str, number: str) -> None:
    world.node(number).end(signal.SIGKILL if how == "kill" else signal.SIGTERM)


@step(r"start node (\d+)")
def start_node(world: World, number: str) -> None:
    world.node(number).start()


@step(r"(pause|resume) node (\d+)")
def pause_node(world: World, action: str, number: str) -> None:
    world.node(number).set_paused(action == "pause")


@step(r"set the replica count to (\d+)")
def set_replicas(world: World, count: str) -> None:
    world.cluster.administer("cluster", "set-replicas", count, "--wait")


@step(r"back up")
def back_up(world: World) -> None:
    world.cluster.back_up()


@step(r"restore the backup")
def restore_backup(world: World) -> None:
    world.cluster.restore()
    world.api.sign_in_again()


@step(r"restore the backup with its sessions")
def restore_backup_with_sessions(world: World) -> None:
    world.cluster.restore("--keep-sessions")


@step(r"copy the disk")
def copy_disk(world: World) -> None:
    world.cluster.copy_disk()


@step(r"start from the copy of the disk")
def start_from_old_disk(world: World) -> None:
    world.cluster.start_from_old_disk()


@step(r"damage the history of (\w+)")
def damage_history(world: World, name: str) -> None:
    world.cluster.damage_largest_segment()
    try:
        world.api.messages(world.conversation(name).creator, world.conversation(name).id)
    except Refused as refusal:
        if refusal.name == "damaged":
            return
        raise
    raise Failure("the history can still be read")


@step(r"repair the history")
def repair_history(world: World) -> None:
    world.cluster.repair_segments()


@step(r"a token lifetime passes")
def outlive_token(world: World) -> None:
    world.api.outlive_token()
