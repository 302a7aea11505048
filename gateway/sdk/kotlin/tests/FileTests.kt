// Uploads and downloads.

package skein.tests

import kotlinx.coroutines.flow.collect
import kotlinx.coroutines.flow.first
import kotlinx.coroutines.flow.last
import skein.FileProgress
import skein.MessageKind
import skein.OutgoingFile
import skein.OutgoingThumbnail
import skein.SkeinException
import skein.downloadFlow
import skein.liveTimeline
import skein.ownProfileFlow
import java.awt.image.BufferedImage
import java.io.ByteArrayOutputStream
import java.io.File
import javax.imageio.ImageIO
import kotlin.random.Random
import kotlin.test.assertContentEquals
import kotlin.test.assertEquals
import kotlin.test.assertFailsWith
import kotlin.test.assertFalse
import kotlin.test.assertNotNull
import kotlin.test.assertTrue

private const val PHOTO_BYTES = 2_000_000L
private const val HELD_AFTER_BYTES = 500_000L

val fileTests = listOf(
    Test("a photo and its thumbnail travel with progress in both directions") {
        val (ada, lin, chat) = newChat()
        val jpeg = smallJpeg()
        val photo = Random(1).nextBytes(PHOTO_BYTES.toInt()).also { jpeg.copyInto(it) }
        val original = newFile().apply { writeBytes(photo) }
        node.mediaProxy.holdingAfter(HELD_AFTER_BYTES) {
            val file = OutgoingFile(original.path, "image/jpeg", "假期.jpg", OutgoingThumbnail(jpeg, 4000, 3000))
            ada.sendFile(chat, file, "a photo")
            original.delete()
            val uploading = ada.liveTimeline(chat).snapshots.awaitMessage { (it.upload?.transferred ?: 0) > 0 }
            assertEquals(PHOTO_BYTES + jpeg.size, uploading.upload?.total)
            assertContentEquals(jpeg, File(assertNotNull(uploading.pendingFiles.single().thumbnailPath)).readBytes())
        }

        val message = lin.awaitText(chat, "a photo")
        val attachment = lin.attachments(chat, message.seq).single()
        val thumbnail = assertNotNull(attachment.thumbnail)
        assertEquals(MessageKind.IMAGE to "假期.jpg", message.kind to attachment.name)
        assertEquals(4000 to 3000, thumbnail.width to thumbnail.height)
        assertEquals(listOf(attachment) to "", message.files to message.extra)
        val copy = newFile()
        val download = lin.downloadFlow(attachment.media, copy.path, chat)
        val partial = node.mediaProxy.holdingAfter(HELD_AFTER_BYTES) { download.first { it.transferred > 0 } }
        assertTrue(partial.transferred <= HELD_AFTER_BYTES && partial.total == PHOTO_BYTES, "$partial")
        assertFalse(copy.exists())
        assertEquals(FileProgress(PHOTO_BYTES, PHOTO_BYTES), download.last())
        assertContentEquals(photo, copy.readBytes())
        lin.downloadFlow(thumbnail.media, copy.path, chat).collect()
        assertContentEquals(jpeg, copy.readBytes())

        assertFailsWith<SkeinException.Refused> { lin.downloadFlow("1", copy.path, chat).collect() }
        assertFailsWith<SkeinException.Storage> { ada.sendFile(chat, OutgoingFile(original.path, "image/jpeg")) }
    },
    Test("a voice message states its length") {
        val (ada, lin, chat) = newChat()
        val recording = newFile().apply { writeText("sound") }
        ada.sendFile(chat, OutgoingFile(recording.path, "audio/mp4", name = "", durationMs = 4200), "listen")
        val described = lin.awaitText(chat, "listen").files.single()
        assertEquals(5L to 4200L, described.size to described.durationMs)
    },
    Test("another user can download an avatar") {
        val (name, jpeg, copy) = Triple(newName(), smallJpeg(), newFile())
        val (ada, lin) = newUser(name) to newUser()
        val avatar = ada.uploadAvatar(newFile().apply { writeBytes(jpeg) }.path, "image/jpeg")
        ada.updateProfile(nickname = "Ada", avatar = avatar)
        assertEquals(avatar, ada.ownProfileFlow().first { it.nickname == "Ada" }.avatar)
        lin.downloadFlow(assertNotNull(lin.findUser(name)?.avatarMedia), copy.path).collect()
        assertContentEquals(jpeg, copy.readBytes())
    },
)

fun smallJpeg(): ByteArray {
    val picture = BufferedImage(64, 48, BufferedImage.TYPE_INT_RGB)
    return ByteArrayOutputStream().also { ImageIO.write(picture, "jpeg", it) }.toByteArray()
}
