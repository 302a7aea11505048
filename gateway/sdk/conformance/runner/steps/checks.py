"""The steps that check what the server stores, what a driver reports and keeps, and what has crossed its link."""

import time
from collections.abc import Callable

from waiting import Failure, NotYet, eventually
from world import World

from .devices import FILE_TYPE
from .syntax import IN_CONVERSATION, expand, step


@step(r"the server stores (.+?)" + IN_CONVERSATION)
def check_server_stores(world: World, texts: str, name: str | None) -> None:
    conversation = world.conversation(name)
    await_texts(
        lambda: [found["content"] for found in world.api.messages(conversation.creator, conversation.id)], expand(texts)
    )


@step(r"(\w+) downloads (.+?)" + IN_CONVERSATION)
def check_downloads(world: World, user: str, captions: str, name: str | None) -> None:
    messages = {message["content"]: message for message in world.api.messages(user, world.conversation(name).id)}
    for caption in expand(captions):
        media = (messages.get(caption, {}).get("extras") or {}).get("media", [])
        if len(media) != 1:
            raise Failure(f"the message {caption} has {len(media)} files")
        content_type, content = world.api.download(user, media[0])
        if (content_type, content) != (FILE_TYPE, world.files[caption]):
            raise Failure(f"the message {caption} has another file: {len(content)} bytes of {content_type}")


@step(r"(\w+) sees (.+?)" + IN_CONVERSATION)
def check_sees(world: World, user: str, texts: str, name: str | None) -> None:
    for text in expand(texts):
        world.driver(user).take_message(world.conversation(name).id, text)


@step(r"(\w+) stores (.+?)( last)?" + IN_CONVERSATION)
def check_stores(world: World, user: str, texts: str, last: str | None, name: str | None) -> None:
    first = -len(expand(texts)) if last else 0
    await_texts(lambda: world.driver(user).list_stored(world.conversation(name).id)[first:], expand(texts))


@step(r"(\w+) shows (a|no) gap" + IN_CONVERSATION)
def check_gap(world: World, user: str, expected: str, name: str | None) -> None:
    command = {"command": "list", "conversation": world.conversation(name).id}
    await_texts(lambda: ["a" if world.driver(user).ask(command, "stored")["has_gap"] else "no"], [expected])


@step(r"(\w+) has (.+?) (waiting|failed)" + IN_CONVERSATION)
def check_queue(world: World, user: str, texts: str, state: str, name: str | None) -> None:
    command = {"command": "list_queue", "conversation": world.conversation(name).id}
    await_texts(lambda: world.driver(user).ask(command, "queue")[state], expand(texts))


@step(r"(\w+) shows the senders (.+?)" + IN_CONVERSATION)
def check_senders(world: World, user: str, names: str, name: str | None) -> None:
    command = {"command": "list_senders", "conversation": world.conversation(name).id}
    await_texts(lambda: world.driver(user).ask(command, "senders")["names"], expand(names))


@step(r"(\w+) shows the threads (.+?)" + IN_CONVERSATION)
def check_threads(world: World, user: str, threads: str, name: str | None) -> None:
    conversation = world.conversation(name).id

    def read() -> list[str]:
        shown = world.driver(user).ask({"command": "list_threads", "conversation": conversation}, "threads")["threads"]
        texts = {int(found["seq_id"]): found["content"] for found in world.api.messages(user, conversation)}
        return [f"{one['root'] or 'removed'}:{one['count']}:{texts.get(int(one['newest_seq']))}" for one in shown]

    await_texts(read, expand(threads))


@step(r"(\w+) finds (.+?) under (\w+)" + IN_CONVERSATION)
def check_replies(world: World, user: str, texts: str, root: str, name: str | None) -> None:
    command = {"command": "read_thread", "conversation": world.conversation(name).id, "root": root}
    await_texts(lambda: world.driver(user).ask(command, "thread")["texts"], expand(texts))


@step(r"(\w+) shows (.+?) as read" + IN_CONVERSATION)
def check_read(world: World, user: str, texts: str, name: str | None) -> None:
    command = {"command": "list_read", "conversation": world.conversation(name).id}
    await_texts(lambda: world.driver(user).ask(command, "read")["texts"], expand(texts))


@step(r"(\w+) receives the backlog")
def check_receives_backlog(world: World, user: str) -> None:
    # The conversations may arrive in any order, so each can take as long as all together.
    driver = world.driver(user)
    driver.await_messages(sum(len(texts) for texts in world.backlog.values()))
    for conversation, texts in world.backlog.items():
        for text in texts:
            driver.take_message(conversation, text)


@step(r"(\w+) lists (.+)")
def check_lists(world: World, user: str, titles: str) -> None:
    await_texts(lambda: sorted(world.driver(user).list_titles()), sorted(expand(titles)))


@step(r"(\w+)'s files hold (.+)")
def check_files_hold(world: World, user: str, texts: str) -> None:
    device = world.device(user)
    await_texts(lambda: [text for text in expand(texts) if device.files_with(text)], expand(texts))
    device.found_texts.update(expand(texts))


@step(r"(\w+)'s files lack (.+)")
def check_files_lack(world: World, user: str, texts: str) -> None:
    device = world.device(user)
    if unproven := set(expand(texts)) - device.found_texts:
        raise Failure(f"no earlier step has found {' '.join(sorted(unproven))} in the files")
    await_texts(lambda: [f"{text} in {name}," for text in expand(texts) for name in device.files_with(text)], [])


@step(r"(\w+) is (online|offline)")
def check_state(world: World, user: str, state: str) -> None:
    driver = world.driver(user)
    driver.handle_waiting_lines()
    driver.wait_until(f"the event {state}", lambda: driver.state == state)


@step(r"(\w+) is (reset|refused|closed)(?: with (\w+))?")
def check_event(world: World, user: str, name: str, code: str | None) -> None:
    if (event := world.driver(user).take_event(name)).get("code") != code:
        raise Failure(f"the event is {event}")


@step(r"(\w+) was never reset")
def check_never_reset(world: World, user: str) -> None:
    driver = world.driver(user)
    driver.handle_waiting_lines()
    if driver.events["reset"]:
        raise Failure(f"{user} was reset")


@step(r"(\w+) has connected once")
def check_connected_once(world: World, user: str) -> None:
    driver = world.driver(user)
    driver.handle_waiting_lines()
    if (driver.connections, driver.state) != (1, "online"):
        raise Failure(f"{user} has connected {driver.connections} times, and is {driver.state}")


@step(r"(\w+) has received less than (\d+) bytes")
def check_received_bytes(world: World, user: str, limit: str) -> None:
    if (received := world.device(user).link.down.carried_bytes) >= int(limit):
        raise Failure(f"{user} has received {received} bytes")


@step(r"(\w+) receives (\d+) bytes")
def wait_for_bytes(world: World, user: str, size: str) -> None:
    def check() -> None:
        if (received := world.device(user).link.down.carried_bytes) < int(size):
            raise NotYet(f"{user} has received {received} bytes")

    eventually(check)


@step(r"(\w+) has opened one connection")
def check_one_connection(world: World, user: str) -> None:
    if (connections := world.device(user).link.connections) != 1:
        raise Failure(f"{user} has opened {connections} connections")


@step(r"(\w+) has used at most ([\d.]+) times the bytes of the previous device")
def check_byte_ratio(world: World, user: str, ratio_max: str) -> None:
    device = world.device(user)
    if not device.predecessor_bytes:
        raise Failure(f"{user} had no device before")
    ratio = device.link.carried_bytes / device.predecessor_bytes
    measured = f"{ratio:.2f} times the previous device's {device.predecessor_bytes} bytes"
    if ratio > float(ratio_max):
        raise Failure(f"{user} has used {measured}")
    world.notes.append(measured)


@step(r"note that (\w+) (.+)")
def note_progress(world: World, user: str, label: str) -> None:
    link = world.device(user).link
    if link.first_connected_at is None:
        raise Failure(f"{user} has not connected")
    seconds = time.monotonic() - link.first_connected_at
    counts = f"bytes: {link.carried_bytes}, connections: {link.connections}"
    world.notes.append(f"{user} {label} after {seconds:.1f} s ({counts})")


def await_texts(read: Callable[[], list[str]], expected: list[str]) -> None:
    def check() -> None:
        if (found := read()) != expected:
            raise NotYet(f"found {' '.join(found).rstrip(',') or 'nothing'}")

    eventually(check)
