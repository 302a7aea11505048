// The signalling of calls.

package skein.tests

import kotlinx.coroutines.flow.filterIsInstance
import kotlinx.coroutines.flow.first
import kotlinx.coroutines.flow.map
import kotlinx.coroutines.flow.take
import kotlinx.coroutines.flow.toList
import skein.ChatCallEvent
import skein.ChatCallState
import skein.MessageCall
import skein.callEventFlow
import skein.liveTimeline
import kotlin.test.assertEquals
import kotlin.test.assertNull
import kotlin.test.assertTrue

val callTests = listOf(
    Test("a call rings, carries signals and ends as a message") {
        val (ada, lin, chat) = newChat()
        assertEquals(emptyList(), ada.callCredentials(chat).iceServers)
        val seq = ada.startCall(chat, video = true).seq
        listOf("offer", "candidate").forEach { ada.sendCallSignal(chat, seq, it) }
        assertRefused("too_long") { ada.sendCallSignal(chat, seq, "x".repeat(40_000)) }

        val ring = lin.callEventFlow().filterIsInstance<ChatCallEvent.Changed>().first().call
        assertEquals(Triple(seq, ada.id, true), Triple(ring.seq, ring.caller, ring.shouldRing))
        assertEquals(ring, lin.findCall(chat, seq))
        assertTrue(lin.answerCall(chat, seq).isHere)
        val signals = lin.callEventFlow().filterIsInstance<ChatCallEvent.SignalReceived>().map { it.data }
        assertEquals(listOf("offer", "candidate"), signals.take(2).toList())

        val ended = ada.endCall(chat, seq)
        val message = lin.liveTimeline(chat).snapshots.awaitMessage { it.call?.state == ChatCallState.ENDED }
        assertEquals(MessageCall(ChatCallState.ENDED, true, ended.lengthMs), message.call)
        assertNull(message.editedAtMs)
        assertNull(lin.findCall(chat))
    },
)
