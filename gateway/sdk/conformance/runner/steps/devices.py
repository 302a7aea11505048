"""The steps that run drivers, give them commands, and control their links."""

import random
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, wait

from device import Device
from link import Lane
from waiting import Failure, NotYet, eventually
from world import World

from .syntax import IN_CONVERSATION, UNDER_ROOT, expand, step

FILE_TYPE = "application/pdf"
TOKEN_PREFIX_CHARS = 32
SEND_INTERVAL_SECONDS = 0.05


@step(r"start (\w+)(?: on node (\d+))?( with only the newest messages)?")
def start_driver(world: World, user: str, number: str | None, newest_only: str | None = None) -> None:
    device = world.device(user)
    if number:
        device.connect_to(world.node(number))
    device.tokens = device.tokens or world.api.login(user)
    device.start(world.driver_command, newest_only is not None)


@step(r"start (\w+) with the pages that hold (\w+) damaged")
def start_on_damaged_store(world: World, user: str, text: str) -> None:
    world.device(user).damage_pages_with(text)
    start_driver(world, user, None)
    world.driver(user).ignores_messages = True


@step(r"(\w+) signs in on (\w+)'s device")
def sign_in_on_device(world: World, user: str, owner: str) -> None:
    world.check_no_unexpected_messages()
    device = world.device(owner)
    device.kill()
    world.devices[user] = world.devices.pop(owner)
    device.tokens, device.has_new_sign_in = world.api.login(user), True
    device.start(world.driver_command)


@step(r"(\w+) signs out on the device")
def sign_out_on_device(world: World, user: str) -> None:
    world.driver(user).ask({"command": "sign_out"}, "signed_out")


@step(r"kill (\w+)")
def kill_driver(world: World, user: str) -> None:
    world.device(user).kill()


@step(r"(\w+) gets a new device")
def replace_device(world: World, user: str) -> None:
    world.check_no_unexpected_messages()
    old = world.device(user)
    old.close()
    del world.devices[user]
    world.device(user).predecessor_bytes = old.link.carried_bytes


@step(r"(\w+) sends (.+?)" + UNDER_ROOT + IN_CONVERSATION)
def send_messages(world: World, user: str, texts: str, root: str | None, name: str | None) -> None:
    driver = world.driver(user)
    for text in expand(texts):
        message = {"conversation": world.conversation(name).id, "text": text} | ({"root": root} if root else {})
        driver.write({"command": "send"} | message)
    for _ in expand(texts):
        driver.take_event("queued")


@step(r"every shard splits while (\w+) sends (.+?)" + IN_CONVERSATION)
def send_during_splits(world: World, user: str, texts: str, name: str | None) -> None:
    with ThreadPoolExecutor(1) as pool:
        splits = pool.submit(world.cluster.administer, "cluster", "split", "--all", "--wait")
        for text in expand(texts):
            send_messages(world, user, text, None, name)
            wait([splits], SEND_INTERVAL_SECONDS)
        splits.result()


@step(r"(\w+) queues a file of (\d+) bytes as (\w+)" + UNDER_ROOT + IN_CONVERSATION)
def send_file(world: World, user: str, size: str, caption: str, root: str | None, name: str | None) -> None:
    # The caption comes first, so that a search of the store's files for it also finds a copy of the file.
    world.files[caption] = (caption.encode() * 3 + random.Random(caption).randbytes(int(size)))[: int(size)]
    path = world.directory / "attachment.pdf"
    path.write_bytes(world.files[caption])
    message = {"conversation": world.conversation(name).id, "text": caption} | ({"root": root} if root else {})
    world.driver(user).write({"command": "send_file", "path": str(path), "content_type": FILE_TYPE} | message)
    world.driver(user).take_event("queued")
    path.unlink()


@step(r"(\w+) (can|cannot) (edit|cancel|retry) the queued (\w+)(?: to (\w+))?" + IN_CONVERSATION)
def change_queued(world: World, user: str, can: str, action: str, text: str, new: str | None, name: str | None) -> None:
    command = {"command": f"{action}_queued", "conversation": world.conversation(name).id, "text": text}
    answer = world.driver(user).ask(command | ({"new_text": new} if new else {}), "queue_changed")
    if answer["done"] != (can == "can"):
        raise Failure(f"the answer is {answer}")


@step(r"(\w+) has a link of (\d+) kbit/s(?: that drops every (?:(\d+) s|(\d+) bytes))?")
def limit_link(world: World, user: str, kbits: str, seconds: str | None, size: str | None) -> None:
    link = world.device(user).link
    link.up.bytes_per_second = link.down.bytes_per_second = int(kbits) * 1000 / 8
    link.drop_after_seconds = int(seconds) if seconds else None
    link.drop_after_bytes = int(size) if size else None


@step(r"cut (\w+) off")
def cut_link(world: World, user: str) -> None:
    world.device(user).link.cut()


@step(r"let (\w+) connect(?: to node (\d+))?")
def restore_link(world: World, user: str, number: str | None) -> None:
    device = world.device(user)
    device.connect_to(world.node(number) if number else device.node)


@step(r"let (\w+) connect until a token refresh is answered")
def lose_refresh_reply(world: World, user: str) -> None:
    # All access tokens begin with the same JWT header, and a device gets one only in the reply to a refresh. The reply
    # is thus recognized on any connection, whether it is a frame, a WebSocket message or JSON.
    device = world.device(user)
    header = device.tokens["access_token"].partition(".")[0][:TOKEN_PREFIX_CHARS].encode()
    connect_until(device, device.link.down, lambda newest: header in newest, "no token was refreshed")


@step(r"let (\w+) connect until (\d+) bytes are uploaded")
def interrupt_upload(world: World, user: str, size: str) -> None:
    device = world.device(user)
    lane = device.link.up
    limit = lane.carried_bytes + int(size)
    connect_until(device, lane, lambda _: lane.carried_bytes >= limit, "fewer bytes were uploaded")


@step(r"drop replies to (\w+)")
def drop_replies(world: World, user: str) -> None:
    world.device(user).link.down.discards = True


def connect_until(device: Device, lane: Lane, breaks_at: Callable[[bytes], bool], complaint: str) -> None:
    was_cut = device.link.is_cut
    lane.breaks_at = breaks_at
    if was_cut:
        device.connect_to(device.node)

    def check_cut() -> None:
        if not device.link.is_cut:
            raise NotYet(complaint)

    eventually(check_cut)
