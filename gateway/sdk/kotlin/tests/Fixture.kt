package skein.tests

import com.google.gson.JsonObject
import com.google.gson.JsonParser
import kotlinx.coroutines.CoroutineScope
import kotlinx.coroutines.CoroutineStart
import kotlinx.coroutines.Deferred
import kotlinx.coroutines.async
import kotlinx.coroutines.flow.Flow
import kotlinx.coroutines.flow.MutableStateFlow
import kotlinx.coroutines.flow.filterNotNull
import kotlinx.coroutines.flow.first
import kotlinx.coroutines.flow.mapNotNull
import kotlinx.coroutines.launch
import kotlinx.coroutines.runBlocking
import skein.ChatMessage
import skein.ClientOptions
import skein.ConnectionState
import skein.MessageKind
import skein.SkeinClient
import skein.SkeinException
import skein.TimelineSnapshot
import skein.TokenStorage
import skein.connectionFlow
import skein.liveTimeline
import java.io.File
import kotlin.test.assertEquals
import kotlin.test.assertFailsWith

const val PASSWORD = "a test password"

private var lastNumber = 0

/** The clients and background coroutines of one test. All of them end with it. */
class Fixture(val node: Node, private val scope: CoroutineScope) : AutoCloseable {
    private val clients = mutableListOf<SkeinClient>()

    fun newName() = "user${++lastNumber}"

    fun newFile(name: String = "file") = File(node.directory, "${++lastNumber}-$name")

    /** Returns the options of a new device. */
    fun options() = ClientOptions("127.0.0.1:${node.port}", newFile("store").path, "device${++lastNumber}")

    /** Waits until the client is online, and shuts it down after the test. */
    suspend fun online(client: SkeinClient) = client.also {
        clients.add(it)
        it.waitUntilOnline()
    }

    suspend fun newUser(name: String = newName(), options: ClientOptions = options(), storage: TokenStorage? = null) =
        online(SkeinClient.register(options, name, PASSWORD, tokenStorage = storage))

    /** Returns two new users and their conversation. */
    suspend fun newChat(): Triple<SkeinClient, SkeinClient, String> {
        val (ada, lin) = newUser() to newUser()
        return Triple(ada, lin, ada.openDirect(lin.id))
    }

    /** Runs [work] up to its first wait before returning, so that it misses nothing that the test does next. */
    fun <T> start(work: suspend () -> T): Deferred<T> = scope.async(start = CoroutineStart.UNDISPATCHED) { work() }

    /** Keeps one collector on a flow, as a screen does, and returns a flow that begins with its latest value. */
    fun <T : Any> watch(flow: Flow<T>): Flow<T> {
        val latest = MutableStateFlow<T?>(null)
        scope.launch(start = CoroutineStart.UNDISPATCHED) { flow.collect { latest.value = it } }
        return latest.filterNotNull()
    }

    override fun close() = runBlocking { clients.forEach { it.shutdown() } }
}

val SkeinClient.id: String get() = checkNotNull(userId())

val TimelineSnapshot.texts: List<String> get() = messages.filter { it.kind == MessageKind.TEXT }.map { it.text }

suspend fun Flow<TimelineSnapshot>.awaitMessage(isWanted: (ChatMessage) -> Boolean): ChatMessage =
    mapNotNull { it.messages.find(isWanted) }.first()

/** Waits until the history has a message with this text. */
suspend fun SkeinClient.awaitText(conversation: String, text: String): ChatMessage =
    liveTimeline(conversation).snapshots.awaitMessage { it.text == text && it.seq > 0 }

suspend fun SkeinClient.suspendAndWait() {
    suspend()
    connectionFlow().first { it == ConnectionState.Suspended }
}

suspend fun SkeinClient.callJson(operation: String, json: String = "{}"): JsonObject =
    JsonParser.parseString(call(operation, json)).asJsonObject

suspend fun SkeinClient.pushRegistrations(): List<JsonObject> =
    callJson("device.list").getAsJsonArray("woken")?.map { it.asJsonObject }.orEmpty()

inline fun assertRefused(code: String, call: () -> Unit) =
    assertEquals(code, assertFailsWith<SkeinException.Refused>(block = call).code)

inline fun assertInvalid(argument: String, call: () -> Unit) =
    assertEquals(argument, assertFailsWith<SkeinException.InvalidArgument>(block = call).reason.substringBefore(':'))
