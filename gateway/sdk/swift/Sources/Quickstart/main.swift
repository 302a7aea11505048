import Foundation
import Skein

let options = ClientOptions(
    server: CommandLine.arguments.dropFirst().first ?? "127.0.0.1:7400",
    storePath: FileManager.default.temporaryDirectory.appendingPathComponent("\(UUID()).sqlite").path,
    deviceName: "quickstart")
let client = try await SkeinClient.signIn(options: options, name: "alice", password: "alice-demo")

let chat = try await client.openDirectByName(name: "bob")
_ = try await client.sendText(conversation: chat, text: "Hello from Swift")

// The timeline shows the message at once, and again when the server has it.
for try await timeline in try client.timelineUpdates(conversation: chat) {
    guard timeline.messages.allSatisfy({ $0.status != .queued }) else { continue }
    for message in timeline.messages {
        print("\(message.sender.displayName): \(message.text)")
    }
    break
}
try await client.shutdown()
