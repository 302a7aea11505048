package skein.tests

import java.io.File
import kotlin.concurrent.thread

/** A development node on free ports, whose files pass through [mediaProxy]. */
class Node(binary: String, val directory: File) : AutoCloseable {
    val mediaProxy: Proxy = Proxy { httpPort }
    private val process = ProcessBuilder(
        // The node ends with the tests, even if they crash.
        listOf("setpriv", "--pdeathsig", "KILL", binary, "server", "--dev", "--data-dir", "$directory/data") +
            listOf("--listen", "127.0.0.1:0", "--http", "127.0.0.1:0") +
            listOf("--set", "abuse.guests=true") +
            listOf("--set", "media.url=http://127.0.0.1:${mediaProxy.port}") +
            listOf("kind=webpush", "subject=mailto:ops@example.org", "hosts=http://127.0.0.1:${mediaProxy.port}")
                .flatMap { listOf("--set", "push.providers.web.$it") },
    ).redirectErrorStream(true).start()
    private val log = process.inputStream.bufferedReader()
    val port = readPort(Regex("""^ {2}clients +127\.0\.0\.1:(\d+)"""))
    val httpPort: Int = readPort(Regex("""^ {2}http +http://127\.0\.0\.1:(\d+)"""))

    init {
        thread(isDaemon = true) { log.forEachLine { System.err.println("node: $it") } }
    }

    private fun readPort(pattern: Regex): Int {
        val lines = StringBuilder()
        while (true) {
            val line = log.readLine() ?: error("the node did not start:\n$lines")
            pattern.find(line)?.let { return it.groupValues[1].toInt() }
            lines.appendLine(line)
        }
    }

    override fun close() {
        process.toHandle().destroy()
        process.waitFor()
        mediaProxy.close()
    }
}
