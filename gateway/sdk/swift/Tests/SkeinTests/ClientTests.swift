// One call of each area, to check that its values cross the boundary. The Kotlin SDK's tests go into the details.

import Foundation
import Skein
import XCTest

final class ClientTests: XCTestCase {
    func testASignInIsRestoredUntilTheUserSignsOut() async throws {
        let (options, name, storage) = (try newOptions(), newName(), MemoryStorage())
        let first = try await SkeinClient.register(
            options: options, name: name, password: password, tokenStorage: storage)
        try await first.shutdown()

        let wrong = try await failure { try await SkeinClient.signIn(options: options, name: name, password: "wrong") }
        guard case SkeinError.Refused("bad_credentials", _, _) = wrong else { return XCTFail("\(wrong)") }

        let second = try await SkeinClient.restore(options: options, tokenStorage: storage)
        XCTAssertEqual(second.userId(), first.userId())
        let hasToldServer = try await second.signOut()
        XCTAssert(hasToldServer)
        let gone = try await failure { try await SkeinClient.restore(options: options, tokenStorage: storage) }
        guard case SkeinError.SignedOut = gone else { return XCTFail("\(gone)") }
    }

    func testAnAsynchronousProviderSuppliesTheToken() async throws {
        let owner = try await newClient()
        let name = try await owner.ownProfileUpdates().wait { _ in true }.name
        let reply = try await owner.call(
            operation: "account.login", json: #"{"name": "\#(name)", "password": "\#(password)"}"#)
        let provider = FlakyProvider(token: try field("access_token", of: reply))

        var options = try newOptions()
        options.deviceName = "provided"
        let client = try await SkeinClient.withTokenProvider(options: options, provider: provider)
        try await client.waitUntilOnline()
        XCTAssertEqual(client.userId(), owner.userId())
    }

    func testAClientRunsOnThePrivateStorePathAndListsItsDevice() async throws {
        let parent = temporaryFile()
        var options = try newOptions()
        options.storePath = try ClientOptions.privateStorePath(in: parent)
        XCTAssertEqual(options.storePath, "\(parent.path)/Skein/chat.sqlite")
        let client = try await SkeinClient.register(options: options, name: newName(), password: password)
        try await client.waitUntilOnline()
        let devices = try await client.devices()
        XCTAssertEqual(devices.map(\.isCurrent), [true])
    }

    func testTwoUsersChat() async throws {
        let (ada, lin) = (try await newClient(), try await newClient())
        let (adaId, linId) = (try XCTUnwrap(ada.userId()), try XCTUnwrap(lin.userId()))
        try await ada.requestFriend(user: linId, greeting: "hi")
        try await lin.contactUpdates().wait { $0.map(\.greeting) == ["hi"] }
        try await lin.acceptFriend(user: adaId)
        try await ada.contactUpdates().wait { $0.map(\.id) == [linId] && $0[0].friendship == .friends }
        try await ada.presenceUpdates(users: [linId]).wait { $0.map(\.status) == [.online] }

        let (chat, events) = (try await ada.openDirect(user: linId), lin.eventUpdates())
        _ = try await ada.sendText(conversation: chat, text: "明天去北京 🚄")
        try await events.wait { if case .messageReceived(let new) = $0 { new.text == "明天去北京 🚄" } else { false } }
        let found = try await lin.search(query: "北京")
        XCTAssertEqual(found.map(\.sender.id), [adaId])

        let timeline = try ada.timelineUpdates(conversation: chat)
        try await lin.markRead(conversation: chat)
        try await timeline.wait { $0.messages.last?.status == .read }
        try lin.notifyTyping(conversation: chat)
        try await timeline.wait { $0.conversation?.typing.map(\.id) == [linId] }
        try await ada.edit(conversation: chat, seq: XCTUnwrap(found.first).seq, text: "changed")
        try await lin.timelineUpdates(conversation: chat).wait { $0.messages.last?.text == "changed" }

        let group = try await ada.createGroup(name: "team", members: [linId])
        try await ada.memberUpdates(group: group).wait { $0.map(\.id) == [adaId, linId] }
        try await ada.setPushToken(provider: "log", token: "00ff")
        let devices = try await ada.call(operation: "device.list")
        XCTAssert(devices.contains(#""log""#), devices)
    }

    func testAWatcherPostsToARoomUntilItIsClosed() async throws {
        let (ada, lin) = (try await newClient(), try await newClient())
        let room = try await ada.createGroup(name: "stage")
        try await ada.updateGroup(group: room, changes: GroupChanges(watching: .users, watchersCanPost: true))
        let updates = try lin.roomUpdates(room: room)
        try await updates.wait { $0.name == "stage" && $0.watchersCanPost }
        let seq = try await lin.postToRoom(room: room, message: OutgoingMessage(text: "hello"))
        try await updates.wait { $0.messages.last?.seq == seq && $0.messages.last?.text == "hello" }

        let options = GuestOptions(server: try newOptions().server)
        let guest = try await failure { try await SkeinClient.guestRoomUpdates(options: options, room: room) }
        guard case SkeinError.Refused("unauthenticated", _, _) = guest else { return XCTFail("\(guest)") }

        try await ada.updateGroup(group: room, changes: GroupChanges(watching: .nobody))
        let closed = try await failure { try await updates.wait { _ in false } }
        guard case SkeinError.Refused("no_such_conversation", _, _) = closed else { return XCTFail("\(closed)") }
    }

    func testABotStreamsAMessageThatTheServerThenFinds() async throws {
        let ada = try await newClient()
        let created = try await ada.call(operation: "bot.create", json: #"{"name": "\#(newName())"}"#)
        let botId = try field("user", of: created)
        let key = try await ada.call(
            operation: "bot.key", json: #"{"bot": "\#(botId)", "name": "test", "scopes": ["read", "send"]}"#)
        let provider = FlakyProvider(token: try field("api_key", of: key))
        let bot = try await SkeinClient.withTokenProvider(options: newOptions(), provider: provider)
        try await bot.waitUntilOnline()

        let chat = try await ada.openDirect(user: botId)
        let timeline = try ada.timelineUpdates(conversation: chat)
        let writer = try await bot.openStream(conversation: chat)
        try writer.append(text: "🚄 ")
        try await timeline.wait { $0.messages.last?.text == "🚄 " && $0.messages.last?.stream == .writing }
        try writer.append(text: "北京")
        try await writer.finish()
        try await timeline.wait { $0.messages.last?.stream == .finished }
        try await bot.shutdown()

        var hits: [MessageSearchHit] = []
        for _ in 0..<600 where hits.isEmpty {
            try await Task.sleep(nanoseconds: 100_000_000)
            hits = try await ada.searchServer(query: "北京", conversation: chat).hits
        }
        XCTAssertEqual(hits.first?.ranges, [MatchedRange(start: 3, end: 5)])
    }

    func testAFileAndItsThumbnailComeBack() async throws {
        let client = try await newClient()
        let group = try await client.createGroup(name: "photos")
        let (original, copy) = (temporaryFile(), temporaryFile())
        let bytes = Data((0..<300_000).map { UInt8($0 % 251) })
        try bytes.write(to: original)
        let thumbnail = OutgoingThumbnail(jpeg: Data([0xff, 0xd8, 0xff, 0xd9]), width: 4000, height: 3000)
        let file = OutgoingFile(path: original.path, contentType: "image/jpeg", thumbnail: thumbnail)
        _ = try await client.sendFile(conversation: group, file: file)
        let timeline = try await client.timelineUpdates(conversation: group).wait {
            $0.messages.last?.kind == .image && $0.messages.last?.status == .sent
        }

        let attachments = try await client.attachments(conversation: group, seq: XCTUnwrap(timeline.messages.last).seq)
        let attachment = try XCTUnwrap(attachments.first)
        var last: FileProgress?
        for try await progress in try client.downloadUpdates(media: attachment.media, to: copy, conversation: group) {
            last = progress
        }
        XCTAssertEqual(last, FileProgress(transferred: 300_000, total: 300_000))
        XCTAssertEqual(try Data(contentsOf: copy), bytes)

        let preview = temporaryFile()
        try await client.download(media: XCTUnwrap(attachment.thumbnail).media, to: preview, conversation: group)
        XCTAssertEqual(try Data(contentsOf: preview), thumbnail.jpeg)
    }

    func testBadArgumentsAreTypedErrors() async throws {
        let client = try await newClient()
        let link = try XCTUnwrap(URL(string: "photos:1"))
        let errors = [
            "conversation": try await failure { try client.timelineUpdates(conversation: "no id") },
            "pageSize": try await failure { try client.conversationUpdates(pageSize: -1) },
            "file URL": try await failure { try await client.download(media: "1", to: link) },
            "operation": try await failure { try await client.call(operation: "no.such") },
        ]
        for (argument, error) in errors {
            guard case SkeinError.InvalidArgument(let reason) = error else { return XCTFail("\(error)") }
            XCTAssert(reason.contains(argument), reason)
        }
    }
}

private func field(_ name: String, of json: String) throws -> String {
    let fields = try JSONSerialization.jsonObject(with: Data(json.utf8)) as? [String: Any]
    return try XCTUnwrap(fields?[name] as? String, json)
}

private final class MemoryStorage: TokenStorage, @unchecked Sendable {
    private let lock = NSLock()
    private var tokens: String?

    func load() -> String? { lock.withLock { tokens } }
    func save(tokens: String) { lock.withLock { self.tokens = tokens } }
    func clear() { lock.withLock { tokens = nil } }
}

/// Fails once with an error that the library does not know.
private actor FlakyProvider: TokenProvider {
    private let token: String
    private var calls = 0

    init(token: String) {
        self.token = token
    }

    func fetchToken() throws -> String {
        calls += 1
        guard calls > 1 else { throw TestFailure(reason: "the backend is down") }
        return token
    }
}
