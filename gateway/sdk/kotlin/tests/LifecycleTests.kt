// Suspending and resuming, cancellation, and the lifetimes of flows and clients.

package skein.tests

import kotlinx.coroutines.CompletableDeferred
import kotlinx.coroutines.Dispatchers
import kotlinx.coroutines.cancelAndJoin
import kotlinx.coroutines.flow.collect
import kotlinx.coroutines.flow.filterIsInstance
import kotlinx.coroutines.flow.first
import kotlinx.coroutines.flow.last
import kotlinx.coroutines.withContext
import skein.ClientEvent
import skein.ConnectionState
import skein.SkeinClient
import skein.SkeinException
import skein.connectionFlow
import skein.eventFlow
import skein.liveConversations
import skein.liveTimeline
import skein.presenceFlow
import java.lang.ref.WeakReference
import kotlin.coroutines.Continuation
import kotlin.coroutines.EmptyCoroutineContext
import kotlin.coroutines.startCoroutine
import kotlin.test.assertEquals
import kotlin.test.assertFails
import kotlin.test.assertFailsWith
import kotlin.test.assertIs
import kotlin.test.assertNotNull
import kotlin.test.assertTrue

val lifecycleTests = listOf(
    Test("a suspended client is offline, and catches up when it resumes or changes networks") {
        val (ada, lin, chat) = newChat()
        lin.suspendAndWait()
        assertFailsWith<SkeinException.Offline> { lin.createGroup("team") }
        ada.sendText(chat, "missed")
        ada.waitUntilSent()
        lin.resume()
        assertEquals(ada.id, lin.fetchProfiles(listOf(ada.id)).single().id)
        lin.awaitText(chat, "missed")

        lin.waitUntilOnline()
        val changes = lin.eventFlow().filterIsInstance<ClientEvent.ConnectionChanged>()
        val reconnected = start { changes.first { it.state == ConnectionState.Syncing } }
        lin.networkChanged()
        reconnected.await()
        ada.sendText(chat, "on the new network")
        lin.awaitText(chat, "on the new network")
    },
    Test("a cancelled call stops waiting, and has no later effect") {
        val client = newUser()
        client.suspendAndWait()
        val calls = listOf(start { client.waitUntilOnline() }, start { client.setPushToken("log", "a token") })
        calls.forEach { it.cancelAndJoin() }
        assertTrue(calls.all { it.isCancelled })
        client.resume()
        client.waitUntilOnline()
        assertEquals(emptyList(), client.pushRegistrations())
    },
    Test("a cancelled flow releases its observer") {
        val client = newUser()
        // All observers together can follow 1,000 users, so the second fits only after the first is gone.
        val (first, second) = (1..1200).map { "$it" }.chunked(600).map { client.presenceFlow(it) }
        val collector = start { first.collect() }
        assertIs<SkeinException>(assertFails { second.first() })
        collector.cancelAndJoin()
        assertEquals(emptyList(), second.first())
    },
    Test("a shutdown completes flows and fails waiting calls") {
        val client = newUser()
        val timeline = client.liveTimeline(client.openDirectByName("bob"))
        assertInvalid("pageSize") { client.liveConversations(pageSize = 0).snapshots.first() }
        client.suspendAndWait()
        val flows = listOf(timeline.snapshots, client.liveConversations().snapshots, client.eventFlow())
        val collectors = flows.map { start { it.collect() } }
        val state = start { client.connectionFlow().last() }
        val call = start { runCatching { client.waitUntilOnline() } }
        client.shutdown()
        collectors.forEach { it.await() }
        assertIs<ConnectionState.Closed>(state.await())
        assertIs<SkeinException.Closed>(call.await().exceptionOrNull())
        timeline.showAround(1)
    },
    Test("a collected flow keeps its client alive") {
        val ada = newUser()
        val (reference, received) = startUnreferencedClient()
        System.gc()
        val chat = ada.openDirect(assertNotNull(reference.get()).id)
        ada.sendText(chat, "still there?")
        assertEquals("still there?", received.await().message.text)
        reference.get()?.shutdown()
    },
    Test("calls work without a dispatcher") {
        val client = newUser()
        val group = withContext(Dispatchers.Unconfined) { client.createGroup("unconfined") }
        val name = CompletableDeferred<Result<String>>()
        val call = suspend { client.groupDetails(group).name }
        call.startCoroutine(Continuation(EmptyCoroutineContext) { name.complete(it) })
        assertEquals("unconfined", name.await().getOrThrow())
    },
)

/** Starts a client to which only a collector of its events refers. */
private suspend fun Fixture.startUnreferencedClient() = SkeinClient.register(options(), newName(), PASSWORD).let {
    val messages = it.eventFlow().filterIsInstance<ClientEvent.MessageReceived>()
    WeakReference(it) to start { messages.first { event -> event.message.text.isNotEmpty() } }
}
