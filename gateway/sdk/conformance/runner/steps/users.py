"""The steps that users take over HTTP, as on their other devices."""

import random

from waiting import Failure
from world import Conversation, World

from .syntax import IN_CONVERSATION, expand, step

BACKLOG_TEXT_BYTES = 200


@step(r"(\w+) is between (\w+) and (\w+)")
def open_direct(world: World, name: str, user: str, peer: str) -> None:
    _, peer_id = world.api.user_id(user), world.api.user_id(peer)
    row = world.api.call(user, "conversation.open", {"user": peer_id})
    world.conversations[name] = Conversation(row["conversation"], user)


@step(r"(\w+) is a group of (\w+) (.+)")
def create_group(world: World, name: str, owner: str, members: str) -> None:
    world.api.user_id(owner)
    body = {"name": name, "members": [world.api.user_id(member) for member in members.split()]}
    world.conversations[name] = Conversation(world.api.call(owner, "group.create", body)["conversation"], owner)


@step(r"(\w+) has a backlog of (\d+) groups with (\d+) messages from (\w+)")
def create_backlog(world: World, user: str, groups: str, messages: str, sender: str) -> None:
    # Random digits, so that compression could not shrink the backlog to nothing.
    chance = random.Random(0)
    for name in expand(f"team1..team{groups}"):
        create_group(world, name, sender, user)
        conversation = world.conversation(name).id
        world.backlog[conversation] = [chance.randbytes(BACKLOG_TEXT_BYTES // 2).hex() for _ in range(int(messages))]
        world.api.send(sender, conversation, world.backlog[conversation])


@step(r"(\w+) takes the nickname (\w+)")
def set_nickname(world: World, user: str, nickname: str) -> None:
    world.api.call(user, "profile.set", {"nickname": nickname})


@step(r"(\w+) posts (.+?)" + IN_CONVERSATION)
def post_messages(world: World, user: str, texts: str, name: str | None) -> None:
    world.api.send(user, world.conversation(name).id, expand(texts))


@step(r"(\w+) (?:edits|recalls) (\w+)(?: to (\w+))?" + IN_CONVERSATION)
def change_message(world: World, user: str, text: str, new_text: str | None, name: str | None) -> None:
    conversation = world.conversation(name).id
    seq_ids = {message["content"]: message["seq_id"] for message in world.api.messages(user, conversation)}
    if text not in seq_ids:
        raise Failure(f"there is no message {text}")
    target = {"conversation": conversation, "seq_id": seq_ids[text]}
    if new_text is None:
        world.api.call(user, "message.recall", target)
    else:
        world.api.call(user, "message.edit", target | {"content": new_text})


@step(r"(\w+) leaves" + IN_CONVERSATION)
def leave_group(world: World, user: str, name: str | None) -> None:
    world.api.call(user, "group.leave", {"conversation": world.conversation(name).id})


@step(r"(\w+) adds (\w+)" + IN_CONVERSATION)
def add_member(world: World, user: str, member: str, name: str | None) -> None:
    body = {"conversation": world.conversation(name).id, "users": [world.api.user_id(member)]}
    world.api.call(user, "group.add", body)


@step(r"(\w+) sets a lifetime of (\d+) ms" + IN_CONVERSATION)
def set_lifetime(world: World, user: str, lifetime_ms: str, name: str | None) -> None:
    body = {"conversation": world.conversation(name).id, "lifetime_ms": int(lifetime_ms)}
    world.api.call(user, "conversation.expire", body)


@step(r"(\w+) signs out everywhere")
def sign_out(world: World, user: str) -> None:
    world.api.call(user, "account.signout", {"all": True})
