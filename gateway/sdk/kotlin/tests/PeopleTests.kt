// Friends, groups, typing and presence.

package skein.tests

import kotlinx.coroutines.flow.filterIsInstance
import kotlinx.coroutines.flow.first
import kotlinx.coroutines.flow.map
import kotlinx.coroutines.flow.mapNotNull
import skein.ClientEvent
import skein.FriendshipState
import skein.GroupChanges
import skein.GroupNotice
import skein.GroupRole
import skein.JoinPolicy
import skein.OnlineStatus
import skein.UserSignalKind
import skein.contactsFlow
import skein.eventFlow
import skein.liveTimeline
import skein.membersFlow
import skein.presenceFlow
import kotlin.test.assertEquals
import kotlin.test.assertFalse

val peopleTests = listOf(
    Test("a friend request is signalled, accepted and ended") {
        val (ada, lin) = newUser() to newUser()
        val contacts = watch(lin.contactsFlow())
        val signals = lin.eventFlow().filterIsInstance<ClientEvent.SignalReceived>().map { it.signal }
        val request = start { signals.first { it.kind == UserSignalKind.FRIEND_REQUESTED } }
        ada.requestFriend(lin.id, "We met at the fair")
        assertEquals(ada.id to "We met at the fair", request.await().let { it.user to it.text })
        contacts.first { it.singleOrNull()?.friendship == FriendshipState.REQUEST_RECEIVED }
        assertEquals(1, lin.signals().openFriendRequests)
        lin.markSignalsRead(request.await().seq)
        assertFalse(lin.signals().signals.any { it.kind == UserSignalKind.FRIEND_REQUESTED })
        assertRefused("cursor_ahead") { lin.markSignalsRead(1000) }

        lin.acceptFriend(ada.id)
        ada.contactsFlow().first { it.singleOrNull()?.friendship == FriendshipState.FRIENDS }
        contacts.first { it.singleOrNull()?.friendship == FriendshipState.FRIENDS }
        ada.removeFriend(lin.id)
        contacts.first { list -> list.none { it.friendship == FriendshipState.FRIENDS } }
        lin.setBlocked(ada.id, true)
        contacts.first { it.singleOrNull()?.isBlocked == true }
    },
    Test("a group's members, roles and notices follow its changes") {
        val (ada, lin, max) = List(3) { newUser() }
        val group = ada.createGroup("team", listOf(lin.id))
        val roles = watch(ada.membersFlow(group).map { members -> members.map { it.user.id to it.role } })
        roles.first { it == listOf(ada.id to GroupRole.OWNER, lin.id to GroupRole.MEMBER) }
        assertRefused("not_allowed") { lin.dissolveGroup(group) }
        ada.updateGroup(group, GroupChanges(name = "crew", joinPolicy = JoinPolicy.BY_REQUEST))
        val timeline = watch(lin.liveTimeline(group).snapshots)
        timeline.awaitMessage { it.notice == GroupNotice.SettingsChanged("crew") }
        timeline.first { it.conversation?.title == "crew" }

        assertFalse(max.joinGroup(group))
        assertEquals(listOf(max.id), ada.groupDetails(group).pendingMembers.map { it.user })
        ada.approveMembers(group, listOf(max.id))
        ada.setAdmins(group, listOf(max.id), true)
        roles.first { it == listOf(ada.id to GroupRole.OWNER, max.id to GroupRole.ADMIN, lin.id to GroupRole.MEMBER) }
        max.banUsers(group, listOf(lin.id), reason = "spam")
        assertEquals(listOf(lin.id to "spam"), ada.bans(group).bans.map { it.user to it.reason })
        timeline.first { it.conversation?.isMember == false }
        max.leaveGroup(group)
        roles.first { it == listOf(ada.id to GroupRole.OWNER) }
    },
    Test("typing shows until the message arrives, and presence follows the lifecycle") {
        val (ada, lin, chat) = newChat()
        ada.sendText(chat, "hello")
        lin.awaitText(chat, "hello")
        lin.sendText(chat, "hello to you")
        ada.awaitText(chat, "hello to you")
        val typing = watch(lin.liveTimeline(chat).snapshots.mapNotNull { it.conversation?.typing })
        ada.notifyTyping(chat)
        assertEquals(ada.id, typing.first { it.isNotEmpty() }.single().id)
        // The store has a message a moment before the typing ends. Its event comes after both.
        val messages = lin.eventFlow().filterIsInstance<ClientEvent.MessageReceived>()
        val received = start { messages.first { it.message.text == "typed" } }
        ada.sendText(chat, "typed")
        received.await()
        assertEquals(emptyList(), lin.conversation(chat)?.typing)

        val status = watch(lin.presenceFlow(listOf(ada.id)).mapNotNull { it.singleOrNull()?.status })
        status.first { it == OnlineStatus.ONLINE }
        ada.runInBackground()
        status.first { it == OnlineStatus.BACKGROUND }
        ada.resume()
        status.first { it == OnlineStatus.ONLINE }
    },
)
