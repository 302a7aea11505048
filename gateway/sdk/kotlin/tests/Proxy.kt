package skein.tests

import java.io.IOException
import java.net.InetAddress
import java.net.ServerSocket
import java.net.Socket
import java.util.concurrent.CountDownLatch
import java.util.concurrent.atomic.AtomicLong
import javax.net.ServerSocketFactory
import kotlin.concurrent.thread

private val loopback = InetAddress.getByName("127.0.0.1")

/** Forwards connections to a local port, and can hold them up in the middle of a transfer. */
class Proxy(sockets: ServerSocketFactory = ServerSocketFactory.getDefault(), private val target: () -> Int) :
    AutoCloseable {
    private class Hold(val allowedBytes: AtomicLong, val end: CountDownLatch)

    private val listener: ServerSocket = sockets.createServerSocket(0, 0, loopback)
    val port = listener.localPort

    @Volatile
    private var hold: Hold? = null

    init {
        untilClosed(listener) { while (true) forward(listener.accept()) }
    }

    /** Runs [block], during which no more than [bytes] pass. */
    suspend fun <T> holdingAfter(bytes: Long, block: suspend () -> T): T {
        val current = Hold(AtomicLong(bytes), CountDownLatch(1))
        hold = current
        try {
            return block()
        } finally {
            hold = null
            current.end.countDown()
        }
    }

    override fun close() = listener.close()

    private fun forward(client: Socket) {
        val server = Socket(loopback, target())
        untilClosed(server) { copy(client, server) }
        untilClosed(client) { copy(server, client) }
    }

    private fun copy(from: Socket, to: Socket) {
        val buffer = ByteArray(16_384)
        while (true) {
            val count = from.getInputStream().read(buffer)
            if (count < 0) return
            hold?.let { if (it.allowedBytes.addAndGet(-count.toLong()) < 0) it.end.await() }
            to.getOutputStream().write(buffer, 0, count)
        }
    }

    private fun untilClosed(socket: AutoCloseable, work: () -> Unit) = thread(isDaemon = true) {
        try {
            socket.use { work() }
        } catch (_: IOException) {
            // Either side may end a connection at any time.
        }
    }
}
