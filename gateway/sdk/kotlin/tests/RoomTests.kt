// Rooms, for users and guests.

package skein.tests

import kotlinx.coroutines.flow.collect
import kotlinx.coroutines.flow.first
import skein.GroupChanges
import skein.GuestOptions
import skein.OutgoingFile
import skein.OutgoingMessage
import skein.OutgoingThumbnail
import skein.RoomAudience
import skein.downloadFlow
import skein.guestRoomFlow
import skein.roomFlow
import kotlin.test.assertContentEquals
import kotlin.test.assertEquals
import kotlin.test.assertNull

val roomTests = listOf(
    Test("a user and a guest watch a room until it is closed") {
        val (ada, lin) = newUser() to newUser()
        val room = ada.createGroup("stage")
        ada.updateGroup(room, GroupChanges(watching = RoomAudience.ANYONE, watchersCanPost = true))
        assertEquals(RoomAudience.ANYONE, ada.groupDetails(room).watching)
        assertEquals("stage", lin.roomFlow(room).first().name)

        val guestFlow = guestRoomFlow(GuestOptions(options().server), room, limit = 1)
        val recalled = start { guestFlow.first { it.messages.single().isRemoved } }
        val seq = lin.postToRoom(room, OutgoingMessage(text = "hello"))
        val message = lin.roomFlow(room).first().messages.last()
        assertEquals(Triple(seq, "hello", true), Triple(message.seq, message.text, message.isOwn))
        assertEquals(lin.id, guestFlow.first().messages.single().sender.id)
        assertNull(lin.conversation(room))
        lin.recall(room, seq)
        assertEquals(seq, recalled.await().messages.single().seq)

        val (jpeg, copy) = smallJpeg() to newFile()
        val photo = newFile().apply { writeBytes(jpeg) }
        val file = OutgoingFile(photo.path, "image/jpeg", "stage.jpg", OutgoingThumbnail(jpeg, 40, 30))
        lin.postToRoom(room, OutgoingMessage(text = "a photo", files = listOf(file)))
        val described = ada.awaitText(room, "a photo").files.single()
        assertEquals("stage.jpg" to 40, described.name to described.thumbnail?.width)
        ada.downloadFlow(described.media, copy.path, room).collect()
        assertContentEquals(jpeg, copy.readBytes())

        ada.updateGroup(room, GroupChanges(watching = RoomAudience.NOBODY))
        assertRefused("no_such_conversation") { lin.roomFlow(room).first() }
    },
)
