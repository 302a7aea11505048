// The conversation list, timelines, receipts, search and streams.

package skein.tests

import kotlinx.coroutines.delay
import kotlinx.coroutines.flow.filterIsInstance
import kotlinx.coroutines.flow.first
import kotlinx.coroutines.flow.mapNotNull
import skein.ClientEvent
import skein.DeliveryStatus
import skein.MessageReaction
import skein.MessageStreamState
import skein.OutgoingMessage
import skein.SkeinClient
import skein.eventFlow
import skein.liveConversations
import skein.liveThread
import skein.liveTimeline
import kotlin.test.assertEquals
import kotlin.test.assertFalse
import kotlin.test.assertNotNull
import kotlin.test.assertNull
import kotlin.test.assertTrue

val messageTests = listOf(
    Test("a timeline follows a message from the queue to its recall") {
        val (ada, lin, chat) = newChat()
        val (own, other) = watch(ada.liveTimeline(chat).snapshots) to watch(lin.liveTimeline(chat).snapshots)
        ada.suspendAndWait()
        val queueId = ada.sendText(chat, "hello 👋")
        val queued = own.awaitMessage { it.status == DeliveryStatus.QUEUED }
        assertEquals(queueId, queued.queueId)
        ada.resume()
        val sent = own.awaitMessage { it.id == queued.id && it.seq > 0 }
        assertFalse(other.awaitMessage { it.text == "hello 👋" }.isOwn)

        ada.edit(chat, sent.seq, "edited")
        assertNotNull(other.awaitMessage { it.text == "edited" }.editedAtMs)
        lin.addReaction(chat, sent.seq, "👍")
        own.awaitMessage { it.reactions == listOf(MessageReaction("👍", count = 1, isOwn = false)) }
        lin.send(chat, OutgoingMessage("reply", replyTo = sent.seq, mentions = listOf(ada.id)))
        val reply = own.awaitMessage { it.text == "reply" }
        assertEquals("edited" to listOf(ada.id), reply.replyTo?.preview to reply.mentions)
        ada.recall(chat, sent.seq)
        assertEquals("", other.awaitMessage { it.seq == sent.seq && it.isRemoved }.text)
    },
    Test("a thread shows its root, its replies and the queued ones, and nothing else") {
        val (ada, lin, chat) = newChat()
        val timeline = watch(lin.liveTimeline(chat).snapshots)
        ada.sendText(chat, "root")
        val root = timeline.awaitMessage { it.text == "root" }.seq
        ada.send(chat, OutgoingMessage("first", thread = root))
        ada.sendText(chat, "other")
        timeline.awaitMessage { it.text == "other" }
        lin.suspendAndWait()
        lin.send(chat, OutgoingMessage("second", thread = root))
        lin.sendText(chat, "another")
        val shown = lin.liveThread(chat, root).snapshots.first().messages
        assertEquals(listOf("root" to null, "first" to root, "second" to root), shown.map { it.text to it.threadRoot })

        lin.resume()
        assertEquals(lin.id, timeline.awaitMessage { it.thread?.replyCount == 2 }.thread?.newestSender?.id)
        val page = ada.readThread(chat, root, limit = 1)
        assertEquals(2 to listOf("second"), page.root?.thread?.replyCount to page.replies.map { it.text })
        assertEquals(listOf("first"), ada.readThread(chat, root, page.nextBeforeSeq).replies.map { it.text })
    },
    Test("the list follows unread counts and settings, and the sender sees the receipt") {
        val (ada, lin, chat) = newChat()
        val summary = watch(lin.liveConversations().snapshots.mapNotNull { it.conversations.singleOrNull() })
        val timeline = watch(ada.liveTimeline(chat).snapshots)
        ada.updateProfile(nickname = "Ada")
        ada.sendText(chat, "unread")
        summary.first { it.unreadCount == 1 && it.lastMessage?.preview == "unread" && it.peer?.id == ada.id }
        lin.setRemark(ada.id, "Countess")
        summary.first { it.title == "Countess" }

        // A stranger would get no receipt.
        lin.sendText(chat, "hello")
        timeline.awaitMessage { it.text == "hello" }
        lin.markRead(chat)
        summary.first { it.unreadCount == 0 }
        val read = timeline.awaitMessage { it.text == "unread" && it.status == DeliveryStatus.READ }
        assertEquals(listOf(lin.id), ada.readers(chat, read.seq).users)
        lin.updateConversation(chat, isPinned = true)
        lin.setDraft(chat, "a draft")
        summary.first { it.isPinned && it.draft == "a draft" }
    },
    Test("the list grows by pages") {
        val ada = newUser()
        val groups = List(3) { ada.createGroup("group $it") }
        val list = ada.liveConversations(pageSize = 2)
        val snapshots = watch(list.snapshots)
        snapshots.first { it.conversations.size == 2 && it.hasMore }
        list.loadMore()
        assertEquals(groups.toSet(), snapshots.first { !it.hasMore }.conversations.map { it.id }.toSet())
    },
    Test("a timeline pages through the store and then the server") {
        val name = newName()
        val ada = newUser(name)
        val chat = ada.openDirectByName("bob")
        val texts = List(520) { "message $it" }
        texts.forEach { ada.sendText(chat, it) }
        ada.waitUntilSent()

        val newDevice = online(SkeinClient.signIn(options(), name, PASSWORD))
        val timeline = newDevice.liveTimeline(chat, pageSize = 100)
        timeline.loadOlder()
        val snapshots = watch(timeline.snapshots)
        snapshots.first { it.texts == texts.takeLast(100) && it.hasOlder }
        assertTrue(newDevice.messages(chat, limit = 1000).size < texts.size)
        repeat(6) { timeline.loadOlder() }
        snapshots.first { it.texts.first() == texts.first() && !it.hasOlder && it.hasNewer }
        timeline.loadNewer()
        val middle = snapshots.first { it.texts.last() == texts.last() && !it.hasNewer }.messages[200]
        timeline.showAround(middle.seq)
        snapshots.first { it.messages[50] == middle }
        timeline.showNewest()
        snapshots.first { it.texts == texts.takeLast(100) }
    },
    Test("a refused message can be retried or discarded") {
        val (ada, lin) = newUser() to newUser()
        val group = ada.createGroup("team", listOf(lin.id))
        ada.muteMember(group, lin.id, System.currentTimeMillis() + 3_600_000)
        val refusal = start { lin.eventFlow().filterIsInstance<ClientEvent.SendRefused>().first() }
        val (retried, discarded) = lin.sendText(group, "retried") to lin.sendText(group, "discarded")
        assertEquals(retried to "muted", refusal.await().let { it.queueId to it.refusal.code })
        lin.waitUntilSent()
        assertEquals(List(2) { DeliveryStatus.REFUSED }, lin.queuedMessages(group).map { it.status })

        ada.muteMember(group, lin.id, 0)
        assertTrue(lin.discard(discarded))
        assertNotNull(lin.retry(retried))
        ada.awaitText(group, "retried")
        lin.liveTimeline(group).snapshots.first { it.texts == listOf("retried") }
    },
    Test("search finds beginnings of words and Chinese, offline") {
        val (ada, lin, chat) = newChat()
        listOf("Meet at the Café", "明天北京见", "the end").forEach { ada.sendText(chat, it) }
        lin.awaitText(chat, "the end")
        lin.suspendAndWait()
        assertEquals(listOf("Meet at the Café"), lin.search("cafe mee").map { it.text })
        assertEquals(listOf("明天北京见"), lin.search("北京", chat).map { it.text })
        assertEquals(emptyList(), lin.search("京北"))
    },
    Test("the server's search has pages, filters and ranges that index a string") {
        val (ada, lin, chat) = newChat()
        listOf("🦆 北京 Café", "another cafe").forEach { ada.sendText(chat, it) }
        while (lin.searchServer("cafe", chat).hits.size < 2) delay(100)
        val first = lin.searchServer("cafe", chat, limit = 1)
        assertEquals(listOf("another cafe"), first.hits.map { it.message.text })
        val hit = lin.searchServer("cafe", chat, after = first.nextAfter).hits.single()
        assertEquals(listOf("Café"), hit.ranges.map { hit.message.text.substring(it.start, it.end) })
        assertTrue(lin.searchServer("cafe", chat, sender = lin.id).hits.isEmpty())
        assertInvalid("sinceMs") { lin.searchServer("cafe", sinceMs = -1L) }
    },
    Test("a timeline shows a bot's stream as it grows and ends") {
        val ada = newUser()
        val botId = ada.callJson("bot.create", """{"name": "${newName()}"}""").get("user").asString
        val key = ada.callJson("bot.key", """{"bot": "$botId", "name": "test", "scopes": ["read", "send"]}""")
        val bot = online(SkeinClient.withTokenProvider(options(), providerOf { key.get("api_key").asString }))
        val chat = ada.openDirect(botId)
        val timeline = watch(ada.liveTimeline(chat).snapshots)
        assertRefused("forbidden") { ada.openStream(chat) }

        val writer = bot.openStream(chat)
        writer.append("明天")
        timeline.awaitMessage { it.text == "明天" && it.stream == MessageStreamState.WRITING }
        writer.append("见 👋")
        writer.finish()
        val finished = timeline.awaitMessage { it.stream == MessageStreamState.FINISHED }
        assertEquals(writer.seq() to "明天见 👋", finished.seq to finished.text)
        assertNull(finished.editedAtMs)

        bot.openStream(chat).use { it.append("half") }
        timeline.awaitMessage { it.text == "half" && it.stream == MessageStreamState.INTERRUPTED }
    },
)
