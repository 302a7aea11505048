import kotlinx.coroutines.flow.first
import skein.ClientOptions
import skein.SkeinClient
import skein.liveTimeline

suspend fun main(args: Array<String>) {
    val server = args.firstOrNull() ?: "127.0.0.1:7400"
    val options = ClientOptions(server, storePath = "alice.sqlite", deviceName = "quickstart")
    val client = SkeinClient.signIn(options, "alice", "alice-demo")
    val chat = client.openDirectByName("bob")
    client.sendText(chat, "Hello, Bob! 明天北京见") // Queued on disk, so this also works offline.
    client.liveTimeline(chat).snapshots.first { timeline -> timeline.messages.all { it.queueId == null } }
    println("found: ${client.search("北京").first().text}")
    client.shutdown()
}
