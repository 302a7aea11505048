// The library's observers as flows.
//
// Invariant: every flow is cold. Each collector opens an observer of its own, which is released when the collector
// stops. A flow refers to its client, so the garbage collector does not shut down a client that is being observed.

package skein

import kotlinx.coroutines.flow.Flow
import kotlinx.coroutines.flow.FlowCollector
import kotlinx.coroutines.flow.flow

/** The state of the connection, now and when it changes. The last state is [ConnectionState.Closed]. */
fun SkeinClient.connectionFlow(): Flow<ConnectionState> = observe(::observeConnection) { next() }

/**
 * The events from the start of the collection until the client closes. With [ClientOptions.keepsEarlyEvents], the first
 * collector also gets those since the client started. [EventStream] describes what a slow collector gets.
 */
fun SkeinClient.eventFlow(): Flow<ClientEvent> = observe(::events) { next() }

/**
 * The rings, changes and signals of the user's calls, until the client closes. Events wait until they are collected,
 * and each goes to one collector, so keep one for the whole app.
 */
fun SkeinClient.callEventFlow(): Flow<ChatCallEvent> = observe(::callEvents) { next() }

/** The device's status for encryption and the notices for the user, now and when they change. */
fun SkeinClient.encryptionFlow(): Flow<EncryptionState> = observe(::observeEncryption) { next() }

/** The user's friends, friend requests and blocked users, now and when they change. */
fun SkeinClient.contactsFlow(): Flow<List<ContactEntry>> = observe(::observeContacts) { next() }

/** The first [limit] members of a group, now and when they change. A device's first request needs a connection. */
fun SkeinClient.membersFlow(group: String, limit: Int = 500): Flow<List<GroupMember>> =
    observe({ observeMembers(group, limit) }) { next() }

/** The presence of friends and of users with whom there is a 1:1 conversation. It is empty while offline. */
fun SkeinClient.presenceFlow(users: List<String>): Flow<List<UserPresence>> =
    observe({ observePresence(users) }) { next() }

/** The signed-in user's profile, once the store has it and when it changes. */
fun SkeinClient.ownProfileFlow(): Flow<UserProfile> = observe(::observeOwnProfile) { next() }

/**
 * Watches a group without joining it, and keeps its newest [limit] messages. The flow fails with
 * [SkeinException.Refused] if the room is closed or the user is banned.
 */
fun SkeinClient.roomFlow(room: String, limit: Int = 200): Flow<RoomSnapshot> =
    observe({ observeRoom(room, limit) }) { next() }

/** Like [roomFlow], without an account. Each collector has a connection of its own. */
fun guestRoomFlow(options: GuestOptions, room: String, limit: Int = 200): Flow<RoomSnapshot> = flow {
    RoomObserver.asGuest(options, room, limit).use { observer -> emitUntilNull(observer) { next() } }
}

/**
 * Downloads a file or a thumbnail to [path] while it is collected, and completes when the file is there. Cancelling
 * the collector stops the download. [conversation] is that of the file's message, or null for an avatar.
 */
fun SkeinClient.downloadFlow(media: String, path: String, conversation: String? = null): Flow<FileProgress> =
    observe({ download(media, path, conversation) }) { next() }

private fun <O : AutoCloseable, T : Any> observe(open: () -> O, next: suspend O.() -> T?): Flow<T> = flow {
    open().use { emitUntilNull(it, next) }
}

internal suspend fun <O, T : Any> FlowCollector<T>.emitUntilNull(observer: O, next: suspend O.() -> T?) {
    while (true) emit(observer.next() ?: return)
}
