// Lets the conformance suite drive this SDK, through lines of JSON on stdin and stdout.
//
// gateway/sdk/conformance/README.md defines the commands and events.

package skein.conformance

import com.google.gson.Gson
import com.google.gson.JsonObject
import com.google.gson.JsonParser
import kotlinx.coroutines.Dispatchers
import kotlinx.coroutines.flow.first
import kotlinx.coroutines.flow.mapNotNull
import kotlinx.coroutines.launch
import kotlinx.coroutines.runBlocking
import skein.ChatMessage
import skein.ClientEvent
import skein.ClientOptions
import skein.ConnectionState
import skein.DeliveryStatus
import skein.FileTokenStorage
import skein.MessageKind
import skein.OutgoingFile
import skein.OutgoingMessage
import skein.QueueChange
import skein.SessionTokens
import skein.SkeinClient
import skein.SkeinException
import skein.eventFlow
import skein.liveTimeline
import java.io.File

private typealias Event = Map<String, Any>

private val reportedKinds =
    setOf(MessageKind.TEXT, MessageKind.IMAGE, MessageKind.VOICE, MessageKind.VIDEO, MessageKind.FILE)
private val gson = Gson()

fun main() = runBlocking {
    val lines = System.`in`.bufferedReader().lineSequence()
    val commands = lines.map { JsonParser.parseString(it).asJsonObject }.iterator()
    if (!commands.hasNext()) return@runBlocking
    val client = startClient(commands.next())
    // Reading stdin blocks this thread, so the events need another.
    val reporting = launch(Dispatchers.Default) { client.eventFlow().mapNotNull(::describe).collect(::write) }
    for (command in commands) write(client.runCommand(command))
    reporting.cancel()
}

private suspend fun startClient(open: JsonObject): SkeinClient {
    val options = ClientOptions(
        server = open.text("tcp"),
        storePath = File(open.text("store"), "store.sqlite").path,
        deviceName = "conformance",
        downloadsAllHistory = open["newest_only"]?.asBoolean != true,
        keepsEarlyEvents = true,
        reconnectDelayMaxMs = 1000,
    )
    val storage = FileTokenStorage(File(open.text("store"), "tokens.json"))
    if (open["new_sign_in"]?.asBoolean == true) storage.clear()
    return try {
        SkeinClient.restore(options, storage)
    } catch (_: SkeinException.SignedOut) {
        SkeinClient.withTokens(options, tokensOf(open), storage)
    }
}

private fun tokensOf(open: JsonObject) = SessionTokens(
    user = open.text("user"),
    name = open.text("name"),
    accessToken = open.text("access_token"),
    refreshToken = open.text("refresh_token"),
    accessExpiresMs = open["access_expires_ms"].asLong,
)

/** Runs a command, and returns the event that answers it. */
private suspend fun SkeinClient.runCommand(command: JsonObject): Event = when (val name = command.text("command")) {
    "send" -> {
        send(command.text("conversation"), OutgoingMessage(command.text("text"), thread = findRoot(command)?.seq))
        event("queued")
    }

    "send_file" -> {
        val file = OutgoingFile(command.text("path"), command.text("content_type"))
        val message = OutgoingMessage(command.text("text"), files = listOf(file), thread = findRoot(command)?.seq)
        send(command.text("conversation"), message)
        event("queued")
    }

    "list" -> {
        val hasGap = liveTimeline(command.text("conversation")).snapshots.first().gapBeforeSeq != null
        event("stored", "texts" to stored(command).map { it.text }, "has_gap" to hasGap)
    }

    "list_senders" -> event("senders", "names" to stored(command).map { it.sender.displayName })

    "list_read" -> event("read", "texts" to stored(command).filter { it.status == DeliveryStatus.READ }.map { it.text })

    "list_threads" -> {
        val threads = messages(command.text("conversation"), limit = Int.MAX_VALUE).mapNotNull { root ->
            root.thread?.let { mapOf("root" to root.text, "count" to it.replyCount, "newest_seq" to it.newestSeq) }
        }
        event("threads", "threads" to threads)
    }

    "read_thread" -> event("thread", "texts" to readReplies(checkNotNull(findRoot(command))))

    "list_queue" -> {
        val (waiting, failed) = queuedMessages(command.text("conversation")).partition { it.refusal == null }
        event("queue", "waiting" to waiting.map { it.text }, "failed" to failed.map { it.text })
    }

    "edit_queued" -> changeQueued(command) { editQueued(it, command.text("new_text")) == QueueChange.DONE }

    "cancel_queued" -> changeQueued(command) { cancelQueued(it) == QueueChange.DONE }

    "retry_queued" -> changeQueued(command) { retry(it) != null }

    "sign_out" -> {
        signOut()
        event("signed_out")
    }

    "list_conversations" -> {
        val titles = conversations(Int.MAX_VALUE).conversations.map { it.title }
        event("conversations", "titles" to titles.filter { it.isNotEmpty() })
    }

    else -> error("there is no command $name")
}

private suspend fun SkeinClient.stored(command: JsonObject) =
    messages(command.text("conversation"), limit = Int.MAX_VALUE).filter(::isReported)

private suspend fun SkeinClient.findRoot(command: JsonObject) =
    command["root"]?.let { root -> stored(command).first { it.text == root.asString } }

private suspend fun SkeinClient.readReplies(message: ChatMessage, beforeSeq: Long? = null): List<String> {
    val page = readThread(message.conversation, message.threadRoot ?: message.seq, beforeSeq, limit = 2)
    return page.nextBeforeSeq?.let { readReplies(message, it) }.orEmpty() + page.replies.map { it.text }
}

private suspend fun SkeinClient.changeQueued(command: JsonObject, change: suspend (Long) -> Boolean): Event {
    val id = queuedMessages(command.text("conversation")).find { it.text == command.text("text") }?.queueId
    return event("queue_changed", "done" to (id != null && connectionState() !is ConnectionState.Closed && change(id)))
}

private fun describe(event: ClientEvent): Event? = when (event) {
    is ClientEvent.MessageReceived -> event.message.takeIf(::isReported)?.let {
        event("message", "conversation" to it.conversation, "seq_id" to it.seq, "text" to it.text)
    }

    is ClientEvent.ConnectionChanged -> describeState(event.state)

    is ClientEvent.SendRefused -> event("refused", "code" to event.refusal.code)

    is ClientEvent.ServerRestored -> event("reset")

    else -> null
}

private fun describeState(state: ConnectionState): Event? = when (state) {
    is ConnectionState.Online -> event("online")
    is ConnectionState.Offline -> event("offline")
    is ConnectionState.Closed -> event("closed", "code" to (state.code ?: state.reason))
    else -> null
}

private fun isReported(message: ChatMessage) = message.kind in reportedKinds && !message.isRemoved

private fun event(name: String, vararg fields: Pair<String, Any>): Event = mapOf("event" to name, *fields)

/** Writes UTF-8 whatever the locale is, and the line in one piece. */
private fun write(event: Event) {
    System.out.write("${gson.toJson(event)}\n".encodeToByteArray())
    System.out.flush()
}

private fun JsonObject.text(key: String): String = get(key).asString
