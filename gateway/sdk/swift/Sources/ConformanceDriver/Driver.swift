import Foundation
import Skein

/// Runs commands on a client, and reports its events. As an actor, it writes one line at a time.
actor Driver {
    private let client: SkeinClient

    init(_ open: Open) async throws {
        let options = ClientOptions(
            server: open.tcp, storePath: "\(open.store)/store.sqlite", deviceName: "conformance",
            downloadsAllHistory: true, keepsEarlyEvents: true, reconnectDelayMaxMs: 1000)
        let storage = TokenFile(path: "\(open.store)/tokens.json")
        do {
            client = try await SkeinClient.restore(options: options, tokenStorage: storage)
        } catch SkeinError.SignedOut {
            let tokens = SessionTokens(
                user: open.user, name: open.name, accessToken: open.accessToken, refreshToken: open.refreshToken,
                accessExpiresMs: open.accessExpiresMs)
            client = try await SkeinClient.withTokens(options: options, tokens: tokens, tokenStorage: storage)
        }
    }

    func run(_ command: Command) async throws {
        switch command {
        case .send(let conversation, let text):
            _ = try await client.sendText(conversation: conversation, text: text)
            try write("queued")
        case .sendFile(let conversation, let path, let contentType, let caption):
            let file = OutgoingFile(path: path, contentType: contentType)
            _ = try await client.sendFile(conversation: conversation, file: file, caption: caption)
            try write("queued")
        case .list(let conversation):
            let messages = try await client.messages(conversation: conversation, limit: .max)
            try write("stored", ["texts": messages.filter(\.hasTextOrCaption).map(\.text)])
        case .listConversations:
            let titles = try await client.conversations(limit: .max).conversations.map(\.title)
            try write("conversations", ["titles": titles.filter { !$0.isEmpty }])
        }
    }

    func reportEvents() async throws {
        for try await event in client.eventUpdates() {
            try report(event)
        }
    }

    private func report(_ event: ClientEvent) throws {
        switch event {
        case .messageReceived(let message) where message.hasTextOrCaption:
            try write("message", ["conversation": message.conversation, "seq_id": message.seq, "text": message.text])
        case .connectionChanged(.online): try write("online")
        case .connectionChanged(.offline): try write("offline")
        case .connectionChanged(.closed(_, let code, let reason)): try write("closed", ["code": code ?? reason])
        case .sendRefused(_, let refusal): try write("refused", ["code": refusal.code])
        case .serverRestored: try write("reset")
        default: break
        }
    }

    private func write(_ event: String, _ fields: [String: Any] = [:]) throws {
        var object = fields
        object["event"] = event
        let line = try JSONSerialization.data(withJSONObject: object) + Data("\n".utf8)
        try FileHandle.standardOutput.write(contentsOf: line)
    }
}

extension ChatMessage {
    fileprivate var hasTextOrCaption: Bool {
        [.text, .image, .voice, .video, .file].contains(kind) && !isRemoved
    }
}
