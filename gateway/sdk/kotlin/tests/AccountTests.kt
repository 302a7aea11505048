// Signing in and out, tokens, certificates, and the calls that concern the account.

package skein.tests

import kotlinx.coroutines.flow.last
import skein.ConnectionState
import skein.FileTokenStorage
import skein.SkeinClient
import skein.SkeinException
import skein.TokenProvider
import skein.connectionFlow
import skein.finishSignOut
import skein.parseTokens
import skein.trustPlatformRoots
import skein.webPushToken
import java.io.File
import java.net.InetSocketAddress
import java.net.Socket
import java.nio.file.Files
import java.nio.file.attribute.PosixFilePermissions
import java.security.KeyStore
import java.util.concurrent.atomic.AtomicInteger
import javax.net.ssl.KeyManagerFactory
import javax.net.ssl.SSLContext
import kotlin.test.assertContains
import kotlin.test.assertEquals
import kotlin.test.assertFailsWith
import kotlin.test.assertFalse
import kotlin.test.assertIs
import kotlin.test.assertNotNull
import kotlin.test.assertNull
import kotlin.test.assertTrue

private const val KEY_STORE_PASSWORD = "password"

val accountTests = listOf(
    Test("a failed sign-in has a typed error") {
        assertRefused("bad_credentials") { SkeinClient.signIn(options(), "alice", "a wrong password") }
        assertRefused("name_taken") { SkeinClient.register(options(), "alice", PASSWORD) }
        assertInvalid("server") { SkeinClient.signIn(options().copy(server = "no port"), "alice", "alice-demo") }
        assertFailsWith<SkeinException.SignedOut> { SkeinClient.restore(options(), FileTokenStorage(newFile())) }
        assertFailsWith<SkeinException.Storage> {
            SkeinClient.signIn(options().copy(storePath = "${node.directory}"), "alice", "alice-demo")
        }
        assertFailsWith<SkeinException.CallbackFailed> {
            SkeinClient.signIn(options(), "alice", "alice-demo", FileTokenStorage(File(newFile(), "tokens")))
        }
        Socket().use { notListening ->
            notListening.bind(InetSocketAddress("127.0.0.1", 0))
            val options = options().copy(server = "127.0.0.1:${notListening.localPort}")
            assertFailsWith<SkeinException.Offline> { SkeinClient.signIn(options, "alice", "alice-demo") }
        }
    },
    Test("a sign-in and its queue outlast a shutdown, but not a sign-out") {
        val (options, tokens) = options() to newFile()
        val first = newUser(options = options, storage = FileTokenStorage(tokens))
        assertEquals("rw-------", PosixFilePermissions.toString(Files.getPosixFilePermissions(tokens.toPath())))
        val chat = first.openDirectByName("bob")
        first.suspendAndWait()
        first.sendText(chat, "queued")
        first.shutdown()
        assertFailsWith<SkeinException.Closed> { first.messages(chat) }

        val second = online(SkeinClient.restore(options, FileTokenStorage(tokens)))
        assertEquals(first.id, second.awaitText(chat, "queued").sender.id)
        assertTrue(second.signOut())
        assertTrue(assertIs<ConnectionState.Closed>(second.connectionFlow().last()).isSignedOut)
        assertEquals(emptyList(), second.messages(chat))
        assertFalse(tokens.exists())
        assertFailsWith<SkeinException.SignedOut> { second.sendText(chat, "too late") }
    },
    Test("a sign-out without a network ends the session once the server can be reached") {
        val target = AtomicInteger(node.port)
        Proxy { target.get() }.use { proxy ->
            val (name, tokens) = newName() to newFile()
            val options = options().copy(server = "127.0.0.1:${proxy.port}")
            val phone = newUser(name, options, FileTokenStorage(tokens))
            val tablet = online(SkeinClient.signIn(options(), name, PASSWORD))
            phone.suspendAndWait()
            // The HTTP port answers like the sign-in page of a public network.
            target.set(node.httpPort)
            assertFalse(phone.signOut())
            assertFailsWith<SkeinException.SignedOut> { SkeinClient.restore(options, FileTokenStorage(tokens)) }
            assertEquals(2, tablet.devices().size)

            target.set(node.port)
            assertTrue(finishSignOut(options))
            assertTrue(tablet.devices().single().isCurrent)
            assertFalse(File("${options.storePath}-sign-outs.json").exists())
        }
    },
    Test("a new password signs out the other device, and a deleted account cannot sign in") {
        val (name, tokens) = newName() to newFile()
        val phone = newUser(name, storage = FileTokenStorage(tokens))
        val tablet = online(SkeinClient.signIn(options(), name, PASSWORD))
        tablet.changePassword(PASSWORD, "another password")
        assertTrue(assertIs<ConnectionState.Closed>(phone.connectionFlow().last()).isSignedOut)
        assertFalse(tokens.exists())
        tablet.deleteAccount("another password")
        assertRefused("bad_credentials") { SkeinClient.signIn(options(), name, "another password") }
    },
    Test("a token provider is asked again after an exception, and can end the session") {
        val name = newName()
        val backend = newUser(name)
        val token = backend.callJson("account.login", """{"name": "$name", "password": "$PASSWORD"}""")["access_token"]
        val answers = ArrayDeque(listOf({ error("the backend is down") }, { token.asString }))
        val client = online(SkeinClient.withTokenProvider(options(), providerOf { answers.removeFirst()() }))
        assertEquals(backend.id, client.id)

        SkeinClient.withTokenProvider(options(), providerOf { throw SkeinException.SignedOut("no user") }).use {
            assertTrue(assertIs<ConnectionState.Closed>(it.connectionFlow().last()).isSignedOut)
        }
    },
    Test("a store belongs to the user whom the app names, or else to that of the provider's token") {
        val (options, name) = options() to newName()
        val (ada, lin) = newUser(options = options) to newUser(name)
        val chat = ada.openDirectByName("bob")
        ada.suspendAndWait()
        ada.sendText(chat, "queued")
        ada.shutdown()
        val offline = providerOf { error("the backend is down") }
        for (user in listOf(null, ada.id)) {
            val again = SkeinClient.withTokenProvider(options, offline, user)
            assertEquals(ada.id to listOf("queued"), again.id to again.queuedMessages().map { it.text })
            again.shutdown()
        }

        val json = lin.call("account.login", """{"name": "$name", "password": "$PASSWORD"}""")
        assertEquals(lin.id, parseTokens(json).user)
        val late = ArrayDeque(listOf({ error("the backend is down") }, { json }))
        val mistaken = SkeinClient.withTokenProvider(options, providerOf { late.removeFirst()() })
        assertContains(assertIs<ConnectionState.Closed>(mistaken.connectionFlow().last()).reason, "belongs to")
        mistaken.shutdown()

        val next = SkeinClient.withTokenProvider(options, providerOf { json })
        assertEquals(lin.id to emptyList(), next.id to next.queuedMessages())
        online(next).shutdown()
        val named = SkeinClient.withTokenProvider(options, offline, accountName = "alice")
        assertEquals(emptyList(), named.conversations().conversations)
        assertNull(named.userId())
        named.shutdown()
    },
    Test("a user lists their devices and signs one out, and a URL reaches the server too") {
        val (name, options) = newName() to options().copy(server = "http://127.0.0.1:${node.httpPort}")
        val phone = newUser(name)
        val tablet = online(SkeinClient.signIn(options, name, PASSWORD))
        val (own, other) = phone.devices().partition { it.isCurrent }
        assertEquals(1 to options.deviceName, own.size to other.single().name)
        assertEquals("127.0.0.1", other.single().address)
        assertNotNull(other.single().signedInMs)
        phone.signOutDevice(other.single().id)
        assertTrue(assertIs<ConnectionState.Closed>(tablet.connectionFlow().last()).isSignedOut)
        assertInvalid("id") { phone.signOutDevice("0") }
    },
    Test("a UnifiedPush app gets the server's key and registers a subscription") {
        val client = newUser()
        val server = assertNotNull(client.webPush())
        assertEquals("web" to 87, server.provider to server.publicKey.length)
        // Any point of the curve will do as the subscription's key.
        val token = webPushToken("http://127.0.0.1:${node.mediaProxy.port}/push", server.publicKey, "A".repeat(22))
        client.setPushToken(server.provider, token)
        assertEquals("web", client.pushRegistrations().single()["provider"].asString)
        client.removePushToken()
    },
    Test("a client trusts the roots of the platform's trust manager") {
        val keyStore = newFile().also(::createCertificate)
        Proxy(tlsContextOf(keyStore).serverSocketFactory) { node.port }.use { proxy ->
            val options = options().copy(server = "127.0.0.1:${proxy.port}", usesTls = true)
            trustPlatformRoots()
            assertFailsWith<SkeinException.UnexpectedServer> { SkeinClient.signIn(options, "alice", "alice-demo") }
            System.setProperty("javax.net.ssl.trustStore", keyStore.path)
            System.setProperty("javax.net.ssl.trustStorePassword", KEY_STORE_PASSWORD)
            trustPlatformRoots()
            assertEquals(ConnectionState.Online, newUser(options = options).connectionState())
        }
    },
    Test("a push token waits for a connection, and the generic call lists it") {
        val options = options()
        val client = newUser(options = options)
        client.suspendAndWait()
        val replaced = start { runCatching { client.setPushToken("log", "an old token") } }
        val registration = start { client.setPushToken("log", "a new token") }
        assertIs<SkeinException.Cancelled>(replaced.await().exceptionOrNull())
        client.resume()
        registration.await()
        val registered = client.pushRegistrations().single()
        assertEquals(options.deviceName to "log", registered["name"].asString to registered["provider"].asString)
        client.removePushToken()
        assertEquals(emptyList(), client.pushRegistrations())
    },
    Test("a bad argument fails its call and is named") {
        val client = newUser()
        val chat = client.openDirectByName("bob")
        assertInvalid("conversation") { client.sendText("bob", "hello") }
        assertInvalid("message") { client.sendText(chat, "") }
        assertInvalid("user") { client.openDirect("bob") }
        assertInvalid("seq") { client.recall(chat, -1) }
        assertInvalid("limit") { client.search("word", limit = 0) }
        assertInvalid("operation") { client.call("no.such_operation") }
        assertInvalid("json") { client.call("device.list", "{") }
        assertRefused("no_such_user") { client.openDirectByName("nobody") }
        assertContains(client.call("account.sessions"), "sessions")
    },
)

fun providerOf(fetch: () -> String) = object : TokenProvider {
    override suspend fun fetchToken() = fetch()
}

/** Writes a key store with a self-signed certificate for 127.0.0.1. */
private fun createCertificate(keyStore: File) {
    val command = listOf("${System.getProperty("java.home")}/bin/keytool", "-J-XX:TieredStopAtLevel=1", "-genkeypair") +
        listOf("-keyalg", "EC", "-dname", "CN=test", "-ext", "san=ip:127.0.0.1") +
        listOf("-keystore", keyStore.path, "-storepass", KEY_STORE_PASSWORD)
    assertEquals(0, ProcessBuilder(command).inheritIO().start().waitFor())
}

private fun tlsContextOf(keyStore: File): SSLContext {
    val password = KEY_STORE_PASSWORD.toCharArray()
    val keys = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm())
    keys.init(KeyStore.getInstance(keyStore, password), password)
    return SSLContext.getInstance("TLS").apply { init(keys.keyManagers, null, null) }
}
