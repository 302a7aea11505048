import Foundation
import Skein

/// Runs commands on a client, and reports its events. As an actor, it writes one line at a time.
actor Driver {
    private let client: SkeinClient

    init(_ open: Open) async throws {
        let options = ClientOptions(
            server: open.tcp, storePath: "\(open.store)/store.sqlite", deviceName: "conformance",
            downloadsAllHistory: open.newestOnly != true, keepsEarlyEvents: true, reconnectDelayMaxMs: 1000)
        let storage = TokenFile(path: "\(open.store)/tokens.json")
        if open.newSignIn == true { try storage.clear() }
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
        case .send(let conversation, let text, let root):
            let thread = try await findRoot(root, in: conversation)
            _ = try await client.send(conversation: conversation, message: OutgoingMessage(text: text, thread: thread))
            try write("queued")
        case .sendFile(let conversation, let path, let contentType, let caption, let root):
            let file = OutgoingFile(path: path, contentType: contentType)
            let thread = try await findRoot(root, in: conversation)
            let message = OutgoingMessage(text: caption, files: [file], thread: thread)
            _ = try await client.send(conversation: conversation, message: message)
            try write("queued")
        case .list(let conversation):
            let messages = try await stored(in: conversation)
            let observer = try client.observeTimeline(conversation: conversation)
            defer { observer.cancel() }
            let timeline = try await observer.next()
            try write("stored", ["texts": messages.map(\.text), "has_gap": timeline?.gapBeforeSeq != nil])
        case .listConversations:
            let titles = try await client.conversations(limit: .max).conversations.map(\.title)
            try write("conversations", ["titles": titles.filter { !$0.isEmpty }])
        case .listQueue(let conversation):
            let queued = try await client.queuedMessages(conversation: conversation)
            let waiting = queued.filter { $0.refusal == nil }.map(\.text)
            let failed = queued.filter { $0.refusal != nil }.map(\.text)
            try write("queue", ["waiting": waiting, "failed": failed])
        case .listSenders(let conversation):
            let messages = try await stored(in: conversation)
            try write("senders", ["names": messages.map(\.sender.displayName)])
        case .listRead(let conversation):
            let messages = try await stored(in: conversation)
            try write("read", ["texts": messages.filter { $0.status == .read }.map(\.text)])
        case .listThreads(let conversation):
            let threads = try await client.messages(conversation: conversation, limit: .max).compactMap(describeThread)
            try write("threads", ["threads": threads])
        case .readThread(let conversation, let root):
            let texts = try await readReplies(under: root, in: conversation)
            try write("thread", ["texts": texts])
        case .editQueued(let conversation, let text, let newText):
            guard let id = try await queueId(of: text, in: conversation) else { return try writeChange(false) }
            let change = try await client.editQueued(queueId: id, text: newText)
            try writeChange(change == .done)
        case .cancelQueued(let conversation, let text):
            guard let id = try await queueId(of: text, in: conversation) else { return try writeChange(false) }
            let change = try await client.cancelQueued(queueId: id)
            try writeChange(change == .done)
        case .retryQueued(let conversation, let text):
            guard let id = try await queueId(of: text, in: conversation) else { return try writeChange(false) }
            let newId = try await client.retry(queueId: id)
            try writeChange(newId != nil)
        case .signOut:
            _ = try await client.signOut()
            try write("signed_out")
        }
    }

    func reportEvents() async throws {
        for try await event in client.eventUpdates() {
            try report(event)
        }
    }

    private func stored(in conversation: String) async throws -> [ChatMessage] {
        try await client.messages(conversation: conversation, limit: .max).filter(\.hasTextOrCaption)
    }

    /// Returns the root of the thread of the stored message with this text.
    private func findRoot(_ text: String?, in conversation: String) async throws -> Int64? {
        guard let text else { return nil }
        let message = try await stored(in: conversation).first(where: { $0.text == text })
        return message.map { $0.threadRoot ?? $0.seq }
    }

    private func readReplies(under text: String, in conversation: String) async throws -> [String] {
        guard let root = try await findRoot(text, in: conversation) else { return [] }
        var texts: [String] = []
        var before: Int64?
        repeat {
            let page = try await client.readThread(conversation: conversation, root: root, beforeSeq: before, limit: 2)
            texts = page.replies.map(\.text) + texts
            before = page.nextBeforeSeq
        } while before != nil
        return texts
    }

    /// Returns nil if there is no such message, or if the client has closed and so cannot change it.
    private func queueId(of text: String, in conversation: String) async throws -> Int64? {
        if case .closed = client.connectionState() { return nil }
        let queued = try await client.queuedMessages(conversation: conversation)
        return queued.first(where: { $0.text == text })?.queueId
    }

    private func writeChange(_ isDone: Bool) throws {
        try write("queue_changed", ["done": isDone])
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

private func describeThread(of root: ChatMessage) -> [String: Any]? {
    guard let thread = root.thread else { return nil }
    return ["root": root.text, "count": thread.replyCount, "newest_seq": thread.newestSeq]
}

extension ChatMessage {
    fileprivate var hasTextOrCaption: Bool {
        [.text, .image, .voice, .video, .file].contains(kind) && !isRemoved
    }
}
