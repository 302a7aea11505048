"""One round of activity that uses every stored feature, and the requests that read it back.

Each round has its own users, so the answers about one round do not depend on later rounds.
"""

import json
import time
import uuid
from dataclasses import dataclass, field
from pathlib import Path

from processes import Json, Skein, wait_until

PASSWORD = "fixture-password"
BCRYPT_HASH = "$2b$04$abcdefghijklmnopqrstuurp8gIuTR7jNLYUS2oWqlo53RjDCp7f6"
DAY_MS = 24 * 3600 * 1000
YEAR_2080_MS = 3_471_292_800_000
PNG_SIGNATURE = b"\x89PNG\r\n\x1a\n"
PEOPLE = ["ann", "ben", "cat", "dan", "eve", "deleted", "disabled"]


@dataclass
class Check:
    """A request whose answer every later release must repeat. No user: the administrator."""

    user: str | None
    operation: str
    request: Json
    # Sessions, invitations and friend requests lapse after 30 days, and the answer with them.
    lapses: bool = False
    # Fields that differ on every call.
    ignore: list[str] = field(default_factory=list)


class Round:
    def __init__(self, skein: Skein, number: int, scratch: Path) -> None:
        self.skein, self.number, self.scratch = skein, number, scratch
        self.ids: dict[str, str] = {}
        self.tokens: dict[str, str] = {}
        self.checks: list[Check] = []

    def play(self) -> None:
        self.accounts()
        self.contacts()
        self.direct_messages()
        self.main_group()
        self.other_groups()
        self.bans()
        self.bots_and_devices()
        self.removals()
        self.backend_api()
        self.backend_users()
        self.text_in_other_encodings()
        self.former_members_and_empty_chats()
        self.avatars()
        self.extras_and_direct_pins()
        self.reports()
        self.minted_sessions()
        self.paged_recalls()
        self.plain_import()
        self.streams()
        self.threads()
        self.rooms()
        self.reopened_room()
        self.requests_without_records()
        self.strangers_and_mentions()
        # It takes a thousand commands, so only the round that is both sealed and in the backups' log has it.
        if self.number == 2:
            self.paged_hidden_records()
        for who in ["ann", "ben", "cat"]:
            self.check(who, "conversation.list", {}, ignore=["as_of"])
            self.check(who, "signal.list", {"all": True}, lapses=True)

    def name(self, who: str) -> str:
        return f"{who}{self.number}"

    def call(self, who: str, operation: str, **request: object) -> Json:
        return self.skein.call(operation, request, self.tokens[who])

    def check(
        self, who: str | None, operation: str, request: Json, lapses: bool = False, ignore: list[str] | None = None
    ) -> None:
        self.checks.append(Check(who and self.name(who), operation, request, lapses, ignore or []))

    def open(self, who: str, peer: str) -> str:
        return str(self.call(who, "conversation.open", name=self.name(peer))["conversation"])

    def send(self, who: str, conversation: str, content: str, **more: object) -> int:
        return self.send_many(who, conversation, content, 1, **more)[0]

    def send_many(self, who: str, conversation: str, content: str, count: int, **more: object) -> list[int]:
        message = {"conversation": conversation, "content": content, **more}
        reply = self.call(who, "message.send", messages=[message] * count)
        if reply["refusals"]:
            raise RuntimeError(f"{content!r} was refused: {reply}")
        return [int(seq_id) for seq_id in reply["seq_ids"]]

    def check_history(self, who: str, conversation: str) -> None:
        self.check(who, "message.history", {"conversation": conversation, "limit": 100})

    def register(self, who: str) -> Json:
        tokens = self.skein.call("account.register", {"name": self.name(who), "password": "first-password"})
        self.ids[who], self.tokens[who] = tokens["user"], tokens["access_token"]
        return tokens

    def erasure(self) -> None:
        """Runs before `play`, because an erasure seals every shard and drops the log entries kept for backups."""
        self.register("erased")
        self.register("reader")
        direct = self.open("erased", "reader")
        written = self.send("erased", direct, "written by the erased user")
        quote = {"seq_id": written, "sender": self.ids["erased"], "preview": "written by"}
        answer = self.send("reader", direct, "an answer", extras={"reply_to": quote})
        self.call("erased", "message.react", conversation=direct, seq_id=answer, reaction="bye")
        self.call("erased", "conversation.draft", conversation=direct, text="never sent")
        self.check_history("reader", direct)
        self.skein.call("admin.erase_user", {"name": self.name("erased")})
        wait_until(lambda: not self.skein.call("admin.list_erasures", {})["erasures"], "the erasure to finish")

    def accounts(self) -> None:
        for who in PEOPLE:
            tokens = self.register(who)
        self.call("ann", "account.password", old="first-password", new=PASSWORD)
        login: Json = {"name": self.name("ann"), "password": PASSWORD}
        self.tokens["ann"] = self.skein.call("account.login", login)["access_token"]
        self.skein.call("account.refresh", {"refresh_token": tokens["refresh_token"]})
        self.call("ann", "profile.set", nickname="Ann \u00c5", avatar="ann.png", bio="Likes geese", extra='{"a":1}')
        external = {"name": self.name("external"), "issuer": "https://issuer.example", "subject": self.name("subject")}
        self.skein.call("admin.import_users", {"users": [external]})
        self.check("ben", "profile.get", {"names": [self.name(who) for who in ["ann", "ben", "external"]]})
        self.check("ben", "account.sessions", {}, lapses=True, ignore=["this"])
        self.check(None, "account.login", login, ignore=["access_token", "refresh_token", "access_expires_ms"])

    def contacts(self) -> None:
        ids = self.ids
        self.call("ann", "friend.request", user=ids["ben"], greeting="We met at the lake")
        self.call("ben", "friend.accept", user=ids["ann"])
        self.call("ann", "friend.remark", user=ids["ben"], remark="Ben from the lake")
        self.call("ann", "friend.star", user=ids["ben"], starred=True)
        self.call("ann", "friend.tag", user=ids["ben"], tags=["lake", "work"])
        self.call("eve", "friend.request", user=ids["dan"], greeting="Still waiting")
        self.call("dan", "friend.request", user=ids["cat"])
        self.call("cat", "friend.reject", user=ids["dan"])
        self.call("ben", "block.add", user=ids["eve"])
        self.call("dan", "friend.policy", presence=3)
        self.call("ann", "signal.send", user=ids["ben"], name="call", content="ring")
        self.check("ann", "friend.list", {}, ignore=["as_of"])
        self.check("dan", "friend.list", {}, lapses=True, ignore=["as_of"])
        self.check("ben", "block.list", {}, ignore=["as_of"])
        self.check("dan", "friend.policy", {})

    def direct_messages(self) -> None:
        direct = self.open("ann", "ben")
        at: Json = {"conversation": direct}
        first = self.send("ann", direct, "hello, \u4e16\u754c \U0001f9f6")
        quote = {"seq_id": first, "sender": self.ids["ann"], "preview": "hello"}
        reply = self.send("ben", direct, "a reply", extras={"reply_to": quote, "preview": "a preview"})
        self.send("ann", direct, "an application's own kind", kind=2)
        self.call("ann", "message.edit", **at, seq_id=first, content="hello again")
        self.call("ann", "message.react", **at, seq_id=reply, reaction="\U0001f44d")
        self.call("ben", "message.recall", **at, seq_id=self.send("ben", direct, "recalled"))
        self.call("ben", "message.hide", **at, seq_id=self.send("ann", direct, "hidden from ben"))
        self.attach_file(direct)
        last = self.send("ann", direct, "the last message")
        self.call("ben", "receipt.delivered", moves=[{**at, "seq_id": last}])
        self.call("ben", "receipt.read", moves=[{**at, "seq_id": reply}])
        self.call("ben", "conversation.set", **at, pinned=True, archived=True, muted_until_ms=YEAR_2080_MS)
        self.call("ben", "conversation.draft", **at, text="a draft")
        other = self.open("ann", "cat")
        self.call("cat", "conversation.clear", conversation=other, upto_seq=self.send("ann", other, "cleared by cat"))
        self.call("ann", "message.forward", **at, seq_ids=[first, reply], to_conversation=other, preview="forwarded")
        for who, conversation in [("ann", direct), ("ben", direct), ("cat", other)]:
            self.check_history(who, conversation)
        self.check("ann", "message.versions", {**at, "seq_id": first})
        self.check("ben", "message.reactors", {**at, "seq_id": reply})
        self.check("ann", "receipt.who", {**at, "seq_id": first})

    def attach_file(self, direct: str) -> None:
        file = self.scratch / "attachment.txt"
        file.write_text(f"the attachment of round {self.number}\n")
        self.skein.run("send", "--to", self.name("ben"), "--file", str(file), "a file", token=self.tokens["ann"])
        newest = self.call("ben", "message.history", conversation=direct, newest_first=True, limit=1)["records"][0]
        media = newest["extras"]["media"]
        self.check("ben", "media.get", {"conversation": direct, "media": media[0]}, ignore=["request"])
        # Level 8. The file's row lists two messages, so the one that ben can read moves to a page.
        stickers = self.group("Stickers")
        for _ in range(2):
            self.send("ann", stickers, "the same file", extras={"media": media})

    def group(self, name: str, *members: str) -> str:
        created = self.call("ann", "group.create", name=name, members=[self.ids[who] for who in members])
        return str(created["conversation"])

    def main_group(self) -> None:
        ids, group = self.ids, self.group("Flock", "ben")
        at: Json = {"conversation": group}
        settings = {"avatar": "flock.png", "description": "Geese", "joining": 2, "shows_history": True}
        self.call("ann", "group.set", **at, set={**settings, "members_max": 50, "members_pin": True})
        self.call("ann", "group.add", **at, users=[ids["dan"], ids["eve"]])
        self.call("ann", "group.kick", **at, users=[ids["eve"]])
        self.call("dan", "group.leave", **at)
        self.call("ann", "group.invite", **at, users=[ids["cat"]])
        self.call("cat", "group.answer", **at, accept=True)
        self.call("dan", "group.join", **at)
        self.call("ann", "group.approve", **at, users=[ids["dan"]], accept=True)
        self.call("ann", "group.role", **at, roles={"admin": True, "users": [ids["cat"]]})
        self.call("ann", "group.mute", **at, muted={"user": ids["dan"], "until_ms": YEAR_2080_MS})
        self.call("ben", "group.nickname", **at, user=ids["ben"], nickname="Gander")
        announced = self.call("ann", "group.announce", **at, text="We fly at dawn")
        self.call("ben", "group.confirm", **at, seq_id=announced["seq_id"])
        revoked = self.call("ann", "group.link", **at, uses=1, until_ms=YEAR_2080_MS)
        self.call("ann", "group.unlink", **at, link_id=revoked["link_id"])
        self.call("ann", "group.link", **at, uses=5, until_ms=YEAR_2080_MS)
        self.call("ben", "group.pin", **at, seq_id=self.send("ben", group, "pinned"))
        self.call("ann", "group.transfer", **at, user=ids["ben"])
        self.send("ben", group, "for cat", extras={"mentions": [ids["cat"]]})
        self.send("ben", group, "for all", extras={"mentions_all": True})
        for operation in ["group.get", "group.members", "group.confirmed"]:
            self.check("ben", operation, at)
        self.check_history("cat", group)

    def other_groups(self) -> None:
        pending = self.group("Pending")
        self.call("ann", "group.set", conversation=pending, set={"joining": 2, "admins_post": True, "slow_seconds": 5})
        self.call("ann", "group.invite", conversation=pending, users=[self.ids["dan"]])
        self.call("eve", "group.join", conversation=pending)
        self.send("ann", pending, "two requests are open")
        self.check("ann", "group.get", {"conversation": pending}, lapses=True)
        dissolved = self.call("dan", "group.create", name="Dissolved", members=[self.ids["eve"]])["conversation"]
        self.send("dan", dissolved, "before the end")
        self.call("dan", "group.dissolve", conversation=dissolved)
        self.check_history("eve", dissolved)
        expiring = self.group("Expiring", "ben")
        self.call("ann", "conversation.expire", conversation=expiring, lifetime_ms=1000)
        self.send("ann", expiring, "gone after a second")
        self.call("ann", "conversation.expire", conversation=expiring, lifetime_ms=0)
        self.send("ann", expiring, "stays")
        self.check_history("ben", expiring)

    def bans(self) -> None:
        """Level 8."""
        ids, group = self.ids, self.group("Guarded", "ben", "dan")
        at: Json = {"conversation": group}
        self.call("ann", "group.set", **at, set={"joining": 3})
        self.send("dan", group, "removed with the ban")
        self.call("ann", "group.ban", **at, users=[ids["dan"]], reason="Spam", remove_seconds=3600)
        self.call("ann", "group.ban", **at, users=[ids["cat"], ids["eve"]], until_ms=YEAR_2080_MS)
        self.call("ann", "group.unban", **at, users=[ids["cat"]])
        self.check("ann", "group.bans", at)
        self.check("dan", "group.join", at)
        self.check_history("ben", group)

    def bots_and_devices(self) -> None:
        bot = self.call("ann", "bot.create", name=self.name("bot"))["user"]
        key = self.call("ann", "bot.key", bot=bot, name="kept", scopes=["read", "send"])
        revoked = self.call("ann", "bot.key", bot=bot, name="revoked", scopes=["read"])
        self.call("ann", "bot.revoke", bot=bot, key=revoked["key"])
        self.call("ann", "bot.webhook", bot=bot, url="log")
        self.call("ben", "device.register", device="phone", provider="log", token=self.name("token"))
        self.skein.call("webhook.set", {"name": self.name("archive"), "url": "log", "messages": True})
        self.check("ann", "bot.list", {})
        self.check(None, "bot.login", {"api_key": key["api_key"]}, ignore=["access_token", "access_expires_ms"])
        self.check("ben", "device.list", {}, lapses=True, ignore=["devices"])

    def minted_sessions(self) -> None:
        """Level 8. One minted token keeps its session and its push token, and another is signed out."""
        self.register("minted")
        for device in ["kept", "ended"]:
            request = {"names": [self.name("minted")], "lifetime_ms": 30 * DAY_MS}
            self.tokens[device] = self.skein.call("admin.mint_tokens", request)["tokens"][0]["access_token"]
            self.call(device, "device.register", device=device, provider="log", token=self.name(device))
        self.call("ended", "account.signout")
        self.check("minted", "account.sessions", {}, lapses=True, ignore=["this"])
        self.check("minted", "device.list", {}, lapses=True, ignore=["devices"])

    def backend_api(self) -> None:
        """Level 4. The administrator acts as the system user, exactly as a service key does."""
        for name in ["kept", "revoked"]:
            self.skein.call("service_key.create", {"name": self.name(name), "scopes": ["act-as", "system"]})
        self.skein.call("service_key.revoke", {"name": self.name("revoked")})
        group = self.group("Managed")
        at: Json = {"conversation": group}
        self.skein.call("group.add", {**at, "users": [self.ids["ben"]]})
        self.skein.call("group.announce", {**at, "text": "Announced by the system"})
        recalled = self.skein.call("system.send", {**at, "text": "a recalled system message"})
        self.skein.call("message.recall", {**at, "seq_id": recalled["seq_id"]})
        self.skein.call("system.send", {**at, "text": "a system message to a group"})
        self.skein.call("system.send", {"user": self.ids["cat"], "text": "a system message to a user"})
        self.check_history("ben", group)
        # A broadcast reaches the users of earlier rounds too, so a later broadcast would change their answers.
        if self.number == 1:
            self.skein.call("system.broadcast", {"text": "a system message to everyone"})
            wait_until(lambda: self.skein.call("system.broadcasts", {})["broadcasts"][0]["done"], "the broadcast")

    def reports(self) -> None:
        """Level 8. The files of `report.get` are left out, because their URLs differ on every call."""
        group = self.group("Reported", "ben")
        at: Json = {"conversation": group}
        seq = self.send("ben", group, "a reported message")
        self.call("ben", "message.edit", **at, seq_id=seq, content="a reported edit")
        self.call("ben", "message.react", **at, seq_id=seq, reaction="removed")
        self.call("ben", "group.nickname", **at, nickname="a reported nickname")
        self.call("ann", "message.report", **at, seq_id=seq, reason="spam", text="the reporter's words")
        self.call("ann", "user.report", **at, seq_id=seq, user=self.ids["ben"], reason="harassment")
        self.call("ben", "group.report", **at, reason="other")
        reports = self.skein.call("report.list", {"newest_first": True, "limit": 3})["reports"]
        self.skein.call("report.resolve", {"report": reports[0]["report"], "status": "dismissed", "note": "a note"})
        self.skein.call("moderation.remove", {"field": "message.reaction", **at, "seq_id": seq, "reaction": "removed"})
        rude = self.register("rude")["user"]
        self.call("rude", "profile.set", nickname="kept", bio="a removed bio")
        # The request lapses, so it goes to a user whose list of friends is checked only until then.
        self.call("rude", "friend.request", user=self.ids["dan"], greeting="a removed greeting")
        self.skein.call("moderation.remove", {"field": "profile.bio", "user": rude})
        self.skein.call("moderation.remove", {"field": "friend.greeting", "user": rude, "recipient": self.ids["dan"]})
        for report in reports:
            self.check(None, "report.get", {"report": report["report"]}, ignore=["files"])
        self.check("ann", "profile.get", {"ids": [rude]})
        self.check_history("ann", group)

    def held_copies_of_bots(self) -> None:
        """Level 11. An owner erases their reported bot, and the report keeps its copy."""
        bot = self.call("ben", "bot.create", name=self.name("rudebot"))["user"]
        key = self.call("ben", "bot.key", bot=bot, name="key", scopes=["read", "send"])["api_key"]
        self.ids["rudebot"] = bot
        self.tokens["rudebot"] = self.skein.call("bot.login", {"api_key": key})["access_token"]
        group = self.group("Threatened", "rudebot")
        seq = self.send("rudebot", group, "a threat")
        self.call("ann", "message.report", conversation=group, seq_id=seq, reason="violence")
        self.call("ben", "bot.remove", bot=bot, erase=True)

    def backend_users(self) -> None:
        """Level 8: external ids, and imported hashes of "a-password". Only the account "rehashed" has signed in."""
        hashes = {
            "bcrypt": BCRYPT_HASH,
            "pbkdf2": "pbkdf2_sha256$10$seasalt$6t3sKS4PXF79eyfKuqD8H3Ba3lj99tFDDTT3uwFgfOg=",
        }
        hashes["rehashed"] = hashes["bcrypt"]
        ids = [self.name(f"Id-{who}") for who in [*hashes, "freed", "replaced", "replacement"]]
        users = [
            {"name": self.name(who), "password_phc": hashed, "external_id": self.name(f"Id-{who}")}
            for who, hashed in hashes.items()
        ]
        self.skein.call("admin.import_users", {"users": users})
        self.skein.call("account.login", {"name": self.name("rehashed"), "password": "a-password"})
        self.skein.call("user.create", {"name": self.name("freed"), "external_id": self.name("Id-freed")})
        self.skein.call("user.delete", {"external_id": self.name("Id-freed")})
        for external_id in ids[-2:]:
            self.skein.call("user.set_external_id", {"user": self.ids["eve"], "external_id": external_id})
        self.skein.call("service_key.create", {"name": self.name("owner"), "scopes": ["accounts"]})
        self.check(None, "user.find", {"external_ids": ids})
        for who in hashes:
            login: Json = {"name": self.name(who), "password": "a-password"}
            self.check(None, "account.login", login, ignore=["access_token", "refresh_token", "access_expires_ms"])

    def removals(self) -> None:
        trimmed = self.open("cat", "dan")
        seq_ids = [self.send("cat", trimmed, f"message {number}") for number in range(4)]
        self.skein.call("admin.trim", {"conversation": trimmed, "before_seq": seq_ids[2]})
        self.skein.call("admin.retain", {"conversation": trimmed, "records": 1000})
        self.check_history("dan", trimmed)
        direct = self.open("deleted", "eve")
        self.send("deleted", direct, "written by the deleted user")
        self.check_history("eve", direct)
        self.call("deleted", "account.delete", password="first-password")
        self.skein.call("account.disable", {"user": self.ids["disabled"]})
        self.check(None, "account.login", {"name": self.name("disabled"), "password": "first-password"})

    def text_in_other_encodings(self) -> None:
        self.skein.call("account.register", {"name": self.name("Stra\u00dfe"), "password": "caf\u00e9-password"})
        login: Json = {"name": self.name("STRASSE"), "password": "cafe\u0301-password"}
        self.check(None, "account.login", login, ignore=["access_token", "refresh_token", "access_expires_ms"])
        group = self.group("Reactions", "ben")
        at: Json = {"conversation": group, "seq_id": self.send("ann", group, "one heart, written in two ways")}
        self.call("ann", "message.react", **at, reaction="\u2764\ufe0f")
        self.call("ben", "message.react", **at, reaction="\u2764")
        self.check("ben", "message.reactors", at)

    def former_members_and_empty_chats(self) -> None:
        group = self.group("First name", "ben", "cat")
        at: Json = {"conversation": group}
        self.call("ann", "group.set", **at, set={"name": "Second name"})
        self.call("ann", "group.role", **at, roles={"admin": True, "users": [self.ids["ben"]]})
        self.call("ben", "group.invite", **at, users=[self.ids["dan"]])
        self.call("ben", "group.leave", **at)
        self.call("ann", "group.set", **at, set={"name": "Third name"})
        self.check_history("ben", group)
        self.open("cat", "ben")

    def extras_and_direct_pins(self) -> None:
        ids = self.ids
        group = self.call("ann", "group.create", name="Extra", members=[ids["ben"]], extra='{"v":1}')["conversation"]
        at: Json = {"conversation": group}
        self.call("ann", "group.set", **at, set={"extra": '{"v":2}'})
        self.call("ann", "group.member_extra", **at, user=ids["ben"], extra='{"seat":4}')
        direct = self.open("ann", "ben")
        sent = self.send("ann", direct, "with data", extras={"extra": '{"order":7}'})
        self.call("ann", "message.edit", conversation=direct, seq_id=sent, content="still with data")
        self.call("ben", "message.pin", conversation=direct, seq_id=sent)
        self.call("ann", "message.forward", conversation=direct, seq_ids=[sent], to_conversation=group)
        self.check("ben", "group.get", at)
        self.check("ben", "group.members", at)
        self.check("ann", "message.pins", {"conversation": direct})
        self.check_history("ben", group)

    def paged_recalls(self) -> None:
        """Level 8. A conversation's row lists 64 recalls, and further ones are stored in a page."""
        group = self.group("Flooded", "ben")
        sent = self.send_many("ben", group, "advert", 67)
        quote = {"seq_id": sent[65], "sender": self.ids["ben"], "preview": "advert"}
        self.send("ann", group, "no adverts", extras={"reply_to": quote})
        for seq_id in sent[:66]:
            self.call("ann", "message.recall", conversation=group, seq_id=seq_id)
        self.check_history("ben", group)

    def paged_hidden_records(self) -> None:
        """Level 8. A member's row lists 1,000 hidden records, and further ones are stored in a page."""
        self.register("hider")
        group = self.call("hider", "group.create", name="Hidden")["conversation"]
        sent = [seq_id for _ in range(4) for seq_id in self.send_many("hider", group, "noise", 251)]
        requests = [{"conversation": group, "seq_id": seq_id} for seq_id in sent[:-2]]
        self.skein.call_many("message.hide", requests, self.tokens["hider"])
        self.check("hider", "message.history", {"conversation": group, "newest_first": True, "limit": 10})

    def plain_import(self) -> None:
        """Level 10. Imports every kind of line, and then an old message behind one that was written here."""
        ida, joe, kim = (self.name(who) for who in ["ida", "joe", "kim"])
        at: Json = {"conversation": self.name("Imported")}
        (self.scratch / "imported.txt").write_text("an imported file\n")
        self.import_lines(
            {"type": "user", "id": ida, "nickname": "Ida", "password_hash": BCRYPT_HASH},
            {"type": "friend", "user": ida, "friend": joe},
            {"type": "block", "user": ida, "blocked": kim},
            {"type": "member", **at, "user": ida, "role": "owner"},
            {"type": "member", **at, "user": joe, "role": "admin"},
            {"type": "member", **at, "user": kim, "joined_at": 1500000002, "left_at": 1500000004},
            {**at, "id": 1, "sender": joe, "sent_at": 1500000001, "text": "a file", "file": "imported.txt"},
            {**at, "id": 2, "sender": kim, "sent_at": 1500000003, "text": "a reply", "reply_to": 1},
            {"type": "reaction", **at, "message": 1, "user": ida, "reaction": "ok"},
            {"sender": ida, "recipient": joe, "sent_at": 1400000000, "text": "in a 1:1"},
        )
        self.tokens["ida"] = self.skein.admin("token", "mint", ida).strip()
        group = self.call("ida", "conversation.list")["conversations"][0]["conversation"]
        self.send("ida", group, "written between two imports")
        self.import_lines({**at, "id": 3, "sender": ida, "sent_at": 1500000005, "text": "topped up", "reply_to": 2})
        media = self.call("ida", "message.history", conversation=group)["records"][1]["extras"]["media"][0]
        self.check("ida", "media.get", {"media": media}, ignore=["request"])
        for who in ["ida", "kim"]:
            self.check_history(who, group)
        for operation in ["conversation.list", "friend.list", "block.list"]:
            self.check("ida", operation, {}, ignore=["as_of"])

    def import_lines(self, *lines: Json) -> None:
        file = self.scratch / "plain.jsonl"
        file.write_text("".join(json.dumps(line) + "\n" for line in lines))
        self.skein.admin("import", "--from", "plain", str(file), "--live")

    def streams(self) -> None:
        """Level 10. In round 2, a segment is sealed while the stream is open, so that its shard's row lists it."""
        bot = self.call("ann", "bot.create", name=self.name("writer"))["user"]
        key = self.call("ann", "bot.key", bot=bot, name="streams", scopes=["read", "send"])
        self.tokens["writer"] = self.skein.call("bot.login", {"api_key": key["api_key"]})["access_token"]
        direct = self.open("ann", "writer")
        self.send("ann", direct, "a question")
        seq_id = self.call("writer", "message.stream_open", conversation=direct)["seq_id"]
        if self.number == 2:
            self.skein.admin("shard", "seal", "--all")
        self.call("writer", "message.stream_finish", conversation=direct, seq_id=seq_id, text="a streamed answer")
        self.check_history("ann", direct)

    def rooms(self) -> None:
        """Level 11. The room was closed to guests, and a watcher has posted under slow mode."""
        group = self.group("Watched", "ben")
        for watching in [3, 2]:
            self.send("ben", group, f"before watching was {watching}")
            settings: Json = {"watching": watching, "watchers_post": True, "slow_seconds": 1 if watching == 2 else 0}
            self.call("ann", "group.set", conversation=group, set=settings)
        self.send("cat", group, "from a watcher")
        self.check("dan", "group.watch", {"conversation": group})
        self.check("dan", "group.get", {"conversation": group})

    def reopened_room(self) -> None:
        """Level 11. The room remembers the period before its latest, which shows a watcher nothing."""
        group = self.group("Reopened", "ben")
        for watching in [3, 1, 3]:
            self.call("ann", "group.set", conversation=group, set={"watching": watching})
            self.send("ben", group, f"while watching was {watching}")
        self.check("dan", "group.watch", {"conversation": group})
        self.check_history("dan", group)

    def calls(self) -> None:
        """Level 11. Two calls have ended, and one with `dan` is still in progress."""
        direct, still_open = self.open("ann", "ben"), self.open("ann", "dan")
        for conversation, callee, answers in [(direct, "ben", False), (direct, "ben", True), (still_open, "dan", True)]:
            seq = self.call("ann", "call.start", conversation=conversation, endpoint="1", video=answers)["seq_id"]
            if answers:
                self.call(callee, "call.answer", conversation=conversation, seq_id=seq, endpoint="2")
            if callee == "ben":
                self.call(callee, "call.end", conversation=conversation, seq_id=seq, endpoint="2")
        self.check_history("ben", direct)
        self.check("dan", "call.get", {"conversation": still_open, "endpoint": "2"}, ignore=["keep_alive_ms"])

    def threads(self) -> None:
        """Level 11. The thread has two pages, and its newest reply is recalled."""
        group = self.group("Threaded", "ben")
        root = self.send("ann", group, "a root")
        for _ in range(2):
            self.send_many("ben", group, "a reply", 130, extras={"thread": root})
        recalled = self.send("ann", group, "a recalled reply", extras={"thread": root})
        self.call("ann", "message.recall", conversation=group, seq_id=recalled)
        for newest_first in [False, True]:
            page: Json = {"conversation": group, "thread": root, "limit": 10, "newest_first": newest_first}
            self.check("ben", "message.history", page)

    def requests_without_records(self) -> None:
        """Level 11. The check retries an addition that changed nothing, after the member was removed."""
        group = self.group("Retried", "ben")
        members = {"conversation": group, "users": [self.ids["ben"]]}
        request_id = str(uuid.UUID(f"{time.time_ns() // 1_000_000:012x}70008000000000000001"))
        self.call("ann", "group.add", **members, request_id=request_id)
        self.call("ann", "group.kick", **members)
        self.check("ann", "group.add", {**members, "request_id": request_id})

    def strangers_and_mentions(self) -> None:
        """Level 12. `shy` blocks a bot's owner, has not answered a stranger, and has unread mentions."""
        for who in ["shy", "stranger", "owner"]:
            self.register(who)
        shy = self.ids["shy"]
        self.call("owner", "bot.create", name=self.name("blocked-bot"))
        self.call("shy", "block.add", user=self.ids["owner"])
        unanswered = self.open("stranger", "shy")
        read = self.send("stranger", unanswered, "hello")
        self.call("shy", "receipt.read", moves=[{"conversation": unanswered, "seq_id": read}])
        group = self.group("Mentioning", "shy")
        first = self.send("ann", group, "for one", extras={"mentions": [shy]})
        self.send("ann", group, "for all", extras={"mentions_all": True, "reply_to": {"seq_id": first}})
        key = self.skein.call("service_key.create", {"name": self.name("minter"), "scopes": ["tokens"]})["key"]
        minted = self.skein.post("user.mint_tokens", {"names": [self.name("shy")]}, key)
        self.tokens["phone"] = minted["tokens"][0]["access_token"]
        self.call("phone", "device.register", device="phone", provider="log", token=self.name("minted-token"))
        self.check("shy", "block.list", {}, ignore=["as_of"])
        self.check("stranger", "receipt.who", {"conversation": unanswered, "seq_id": read})
        self.check("shy", "conversation.list", {}, ignore=["as_of"])
        self.check_history("shy", group)

    def avatars(self) -> None:
        group, picture = self.group("Pictured", "ben"), self.scratch / "avatar.png"
        for target in [[], ["--group", group]]:
            picture.write_bytes(PNG_SIGNATURE + f"round {self.number} {target}".encode())
            self.skein.run("avatar", "set", str(picture), *target, token=self.tokens["ann"])
        self.check("ben", "group.get", {"conversation": group})
        self.check("ben", "profile.get", {"names": [self.name("ann")]})


def answer(skein: Skein, number: int, check: Check, now_ms: int) -> str:
    """Asks the server, and returns one line of `answers.jsonl`."""
    token = skein.run("token", "mint", check.user, "--data-dir", skein.data_dir).strip() if check.user else None
    got = without(skein.call(check.operation, check.request, token, may_be_refused=True), check.ignore)
    if "error" in got:
        got = {"error": {"name": got["error"]["name"]}}
    line: Json = {"round": number, "user": check.user, "operation": check.operation, "request": check.request}
    if check.lapses:
        line["until_ms"] = now_ms + 29 * DAY_MS
    return json.dumps({**line, "answer": got}, ensure_ascii=False) + "\n"


def without(value: Json, names: list[str]) -> Json:
    """A copy without the fields of these names, at any depth."""
    copy: Json = json.loads(json.dumps(value), object_hook=lambda it: {k: v for k, v in it.items() if k not in names})
    return copy
