// The flows that can be paged: the conversation list, a timeline and a thread.

package skein

import kotlinx.coroutines.NonCancellable
import kotlinx.coroutines.flow.Flow
import kotlinx.coroutines.flow.flow
import kotlinx.coroutines.sync.Mutex
import kotlinx.coroutines.sync.withLock
import kotlinx.coroutines.withContext
import java.util.concurrent.ConcurrentHashMap

/** Returns the conversation list, in pages of up to 1,000 conversations. */
fun SkeinClient.liveConversations(pageSize: Int = 100): LiveConversations = LiveConversations(this, pageSize)

/** Returns a conversation's timeline, in pages of up to 200 messages. */
fun SkeinClient.liveTimeline(conversation: String, pageSize: Int = 50): LiveTimeline =
    LiveTimeline { observeTimeline(conversation, pageSize) }

/** Returns the timeline of the message [root] and its replies. */
fun SkeinClient.liveThread(conversation: String, root: Long, pageSize: Int = 50): LiveTimeline =
    LiveTimeline { observeThread(conversation, root, pageSize) }

/** The conversation list. It holds no resources while nobody collects [snapshots]. */
class LiveConversations internal constructor(client: SkeinClient, pageSize: Int) {
    private val observers = OpenObservers({ client.observeConversations(pageSize) }, ConversationListObserver::cancel)

    /** The list, now and when it changes. Each collector begins with the first page. */
    val snapshots: Flow<ConversationList> = observers.asFlow { next() }

    /** Adds a page to the list of each current collector. */
    suspend fun loadMore(): Unit = observers.forEach { loadMore() }
}

/**
 * The messages of a conversation or a thread. It holds no resources while nobody collects [snapshots]. Its methods move
 * the timeline of each current collector, and do nothing if there is none.
 */
class LiveTimeline internal constructor(open: () -> TimelineObserver) {
    private val observers = OpenObservers(open, TimelineObserver::cancel)

    /** The timeline, now and when it changes. Each collector begins with the newest page. */
    val snapshots: Flow<TimelineSnapshot> = observers.asFlow { next() }

    /** Adds a page of older messages, from the store or else from the server. */
    suspend fun loadOlder(): Unit = observers.forEach { loadOlder() }

    /** Moves on by a page, if the snapshot has [TimelineSnapshot.hasNewer] set. */
    suspend fun loadNewer(): Unit = observers.forEach { loadNewer() }

    /** Moves to a stored message, such as a search result or the first unread one. */
    suspend fun showAround(seq: Long): Unit = observers.forEach { showAround(seq) }

    /** Returns to the newest page, and follows it as messages arrive. */
    suspend fun showNewest(): Unit = observers.forEach { showNewest() }
}

/** The observers of a flow's collectors. Each is moved and closed under its lock, so a closed one is never called. */
private class OpenObservers<O : AutoCloseable>(private val open: () -> O, private val cancel: (O) -> Unit) {
    private val locks = ConcurrentHashMap<O, Mutex>()

    fun <T : Any> asFlow(next: suspend O.() -> T?): Flow<T> = flow {
        val observer = open()
        locks[observer] = Mutex()
        try {
            emitUntilNull(observer, next)
        } finally {
            release(observer)
        }
    }

    suspend fun forEach(move: suspend O.() -> Unit) {
        for ((observer, lock) in locks) {
            lock.withLock { if (locks.containsKey(observer)) observer.move() }
        }
    }

    private suspend fun release(observer: O) {
        val lock = locks.remove(observer) ?: return
        // Cancelling ends a move that waits for the server, and so frees the lock.
        cancel(observer)
        withContext(NonCancellable) { lock.withLock { observer.close() } }
    }
}
