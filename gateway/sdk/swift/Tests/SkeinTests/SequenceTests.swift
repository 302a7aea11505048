import Skein
import XCTest

final class SequenceTests: XCTestCase {
    func testASequenceKeepsItsClientAliveUntilItIsReleased() async throws {
        var client: SkeinClient? = try await newClient()
        weak var weakClient = client
        let states = try XCTUnwrap(client).observeConnection()
        var profiles = client?.ownProfileUpdates()
        client = nil

        try await XCTUnwrap(weakClient).updateProfile(nickname: "Ada")
        try await XCTUnwrap(profiles).wait { $0.nickname == "Ada" }

        profiles = nil
        XCTAssertNil(weakClient)
        var last: ConnectionState?
        while let state = try await states.next() { last = state }
        guard case .closed(isSignedOut: false, _, _) = last else { return XCTFail("\(String(describing: last))") }
    }

    func testALoopEndsWithItsTaskItsSequenceOrItsClient() async throws {
        let client = try await newClient()
        let endings: [(Task<Void, any Error>, LiveSequence<ContactsObserver>) async throws -> Void] = [
            { loop, _ in loop.cancel() },
            { _, contacts in contacts.cancel() },
            { _, _ in try await client.shutdown() },
        ]
        for end in endings {
            let contacts = client.contactUpdates()
            let (values, sink) = AsyncStream.makeStream(of: [ContactEntry].self)
            let loop = Task {
                for try await value in contacts { sink.yield(value) }
            }
            for await _ in values { break }
            try await end(loop, contacts)
            try await loop.value
            for try await value in contacts { XCTFail("\(value) came after the end") }
        }
    }

    func testAReleasedOrCancelledSequenceFreesItsObserver() async throws {
        let client = try await newClient()
        // All observers together can follow 1,000 users.
        let users = { (first: Int) in (first..<first + 600).map(String.init) }
        var held: LiveSequence? = try client.presenceUpdates(users: users(1000))
        try withExtendedLifetime(held) { XCTAssertThrowsError(try client.presenceUpdates(users: users(2000))) }
        held = nil

        let cancelled = try client.presenceUpdates(users: users(2000))
        try await whenCancelled { for try await _ in cancelled {} }
        try withExtendedLifetime(cancelled) { XCTAssertNoThrow(try client.presenceUpdates(users: users(3000))) }
    }

    func testTheListAndTheTimelineArePaged() async throws {
        let client = try await newClient()
        _ = try await client.createGroup(name: "first")
        let group = try await client.createGroup(name: "second")
        let list = try client.conversationUpdates(pageSize: 1)
        try await list.wait { $0.conversations.count == 1 && $0.hasMore }
        list.loadMore()
        try await list.wait { Set($0.conversations.map(\.title)) == ["first", "second"] }

        // A timeline holds up to 500 messages.
        for number in 1...504 {
            _ = try await client.sendText(conversation: group, text: "m\(number)")
        }
        try await client.waitUntilSent()
        let timeline = try client.timelineUpdates(conversation: group, pageSize: 2)
        try await timeline.wait { $0.messages.map(\.text) == ["m503", "m504"] && $0.messages[1].status == .sent }
        try await timeline.loadOlder()
        let older = try await timeline.wait { $0.messages.map(\.text) == ["m501", "m502", "m503", "m504"] }

        try await timeline.showAround(seq: older.messages[0].seq - 499)
        try await timeline.wait { $0.messages.first?.text == "m1" && $0.hasNewer }
        try await timeline.loadNewer()
        try await timeline.wait { $0.messages.first?.text == "m3" }
        timeline.showNewest()
        try await timeline.wait { $0.messages.map(\.text) == ["m503", "m504"] && !$0.hasNewer }
    }
}
