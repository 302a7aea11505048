// Runs all tests against one node. The arguments are the server binary and a new directory.

package skein.tests

import kotlinx.coroutines.cancelChildren
import kotlinx.coroutines.runBlocking
import kotlinx.coroutines.withTimeout
import java.io.File
import kotlin.system.exitProcess
import kotlin.time.Duration.Companion.seconds

/** The tests wait for events, so this only ends one that would hang. */
private val TEST_TIMEOUT = 120.seconds

class Test(val name: String, val body: suspend Fixture.() -> Unit)

fun main(args: Array<String>) {
    val features = accountTests + messageTests + fileTests + peopleTests + roomTests + callTests + encryptionTests
    val tests = features + lifecycleTests
    val directory = File(args[1]).apply { mkdirs() }
    val failures = Node(args[0], directory).use { node -> tests.count { !passes(it, node) } }
    println("test result: ${if (failures == 0) "ok" else "FAILED"}. ${tests.size - failures} passed; $failures failed")
    exitProcess(if (failures == 0) 0 else 1)
}

private fun passes(test: Test, node: Node): Boolean {
    val outcome = runCatching {
        runBlocking {
            Fixture(node, this).use { withTimeout(TEST_TIMEOUT) { test.body(it) } }
            coroutineContext.cancelChildren()
        }
    }
    println("test ${test.name} ... ${if (outcome.isSuccess) "ok" else "FAILED"}")
    outcome.exceptionOrNull()?.printStackTrace(System.out)
    return outcome.isSuccess
}
