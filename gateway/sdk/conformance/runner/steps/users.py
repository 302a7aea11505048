"""The steps that users take over HTTP, as on their other devices."""

import random

from api import PASSWORD, Json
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


@step(r"(\w+) takes the nickname (\w+)" + IN_CONVERSATION)
def set_nickname(world: World, user: str, nickname: str, group: str | None) -> None:
    if group is None:
        world.api.call(user, "profile.set", {"nickname": nickname})
    else:
        world.api.call(user, "group.nickname", {"conversation": world.conversation(group).id, "nickname": nickname})


@step(r"(\w+) posts (.+?)" + IN_CONVERSATION)
def post_messages(world: World, user: str, texts: str, name: str | None) -> None:
    world.api.send(user, world.conversation(name).id, expand(texts))


@step(r"(\w+) (?:edits|recalls) (\w+)(?: to (\w+))?" + IN_CONVERSATION)
def change_message(world: World, user: str, text: str, new_text: str | None, name: str | None) -> None:
    target = find_position(world, user, text, name)
    if new_text is None:
        world.api.call(user, "message.recall", target)
    else:
        world.api.call(user, "message.edit", target | {"content": new_text})


@step(r"(\w+) answers (\w+) with (\w+)" + IN_CONVERSATION)
def post_reply(world: World, user: str, quoted: str, text: str, name: str | None) -> None:
    original = find_message(world, user, quoted, name)
    quote = {"seq_id": original["seq_id"], "sender": original["sender"], "preview": quoted}
    message = {"conversation": world.conversation(name).id, "content": text, "extras": {"reply_to": quote}}
    world.api.call(user, "message.send", {"messages": [message]})


@step(r"(\w+) replies to (\w+) with (.+?)" + IN_CONVERSATION)
def post_in_thread(world: World, user: str, root: str, texts: str, name: str | None) -> None:
    target = find_position(world, user, root, name)
    reply = {"conversation": target["conversation"], "extras": {"thread": target["seq_id"]}}
    messages = [reply | {"content": text} for text in expand(texts)]
    if refusals := world.api.call(user, "message.send", {"messages": messages})["refusals"]:
        raise Failure(f"the reply was refused: {refusals[0]}")


@step(r"(\w+) reads (\w+)" + IN_CONVERSATION)
def mark_read(world: World, user: str, text: str, name: str | None) -> None:
    world.api.call(user, "receipt.read", {"moves": [find_position(world, user, text, name)]})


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
    world.api.tokens[user] = world.api.login(user)


@step(r"(\w+) is deleted and erased")
def erase_user(world: World, user: str) -> None:
    world.api.call(user, "account.delete", {"password": PASSWORD, "erase": True})


def find_message(world: World, user: str, text: str, name: str | None) -> Json:
    messages = {message["content"]: message for message in world.api.messages(user, world.conversation(name).id)}
    if text not in messages:
        raise Failure(f"there is no message {text}")
    return messages[text]


def find_position(world: World, user: str, text: str, name: str | None) -> Json:
    return {"conversation": world.conversation(name).id, "seq_id": find_message(world, user, text, name)["seq_id"]}
