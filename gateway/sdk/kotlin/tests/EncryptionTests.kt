// End-to-end encryption.

package skein.tests

import kotlinx.coroutines.flow.first
import skein.EncryptionNoticeKind
import skein.EncryptionStatus
import skein.MessageProvenance
import skein.SkeinClient
import skein.UnreadableReason
import skein.createRecoveryKey
import skein.encryptionFlow
import skein.liveTimeline
import kotlin.test.assertEquals
import kotlin.test.assertNotNull
import kotlin.test.assertTrue

val encryptionTests = listOf(
    Test("a new device reads an encrypted conversation after it has the recovery key") {
        val (name, key) = newName() to createRecoveryKey()
        val (ada, lin) = newUser() to newUser(name)
        val chat = ada.openDirect(lin.id)
        assertEquals(EncryptionStatus.NOT_SET_UP, ada.refreshEncryption().status)
        ada.enroll(createRecoveryKey())
        assertRefused("not_allowed") { ada.encrypt(chat) }
        lin.enroll(key)
        ada.encrypt(chat)
        ada.sendText(chat, "at noon")
        val seq = ada.awaitText(chat, "at noon").seq
        ada.edit(chat, seq, "at one")
        lin.awaitText(chat, "at one")
        assertNotNull(lin.conversation(chat)?.encryptedFromSeq)
        assertTrue(lin.messages(chat).first().beginsEncryption)

        val tablet = online(SkeinClient.signIn(options(), name, PASSWORD))
        tablet.liveTimeline(chat).snapshots.awaitMessage { it.unreadable == UnreadableReason.WAITING }
        assertInvalid("recoveryKey") { tablet.enroll(key.drop(1)) }
        assertRefused("bad_credentials") { tablet.enroll(createRecoveryKey()) }
        tablet.enroll(key)
        tablet.awaitText(chat, "at one")
        assertEquals(2, tablet.encryptionDevices().size)

        val digits = ada.safetyNumber(lin.id).digits
        lin.setVerified(ada.id, digits, true)
        assertEquals(MessageProvenance.VERIFIED, lin.provenance(chat, seq))
        tablet.replaceIdentity(createRecoveryKey(), PASSWORD)
        tablet.sendText(chat, "a new key")
        val notice = ada.encryptionFlow().first { it.notices.isNotEmpty() }.notices.single()
        assertEquals(EncryptionNoticeKind.IDENTITY_CHANGED to lin.id, notice.kind to notice.user)
        ada.dismissEncryptionNotice(notice)
        ada.encryptionFlow().first { it.notices.isEmpty() }
    },
)
