import Foundation
import Skein
import XCTest

final class CancellationTests: XCTestCase {
    func testACancelledTaskDoesNotSignIn() async throws {
        let (options, name) = (try newOptions(), newName())
        let calls: [@Sendable () async throws -> SkeinClient] = [
            { try await .register(options: options, name: name, password: password) },
            { try await .register(options: options, name: name, password: password, invite: "code") },
            { try await .signIn(options: options, name: name, password: password) },
            { try await .signIn(options: options, name: name, password: password, tokenStorage: nil) },
            { try await .signInExternal(options: options, token: "token") },
        ]
        for call in calls {
            try await assertCancelled { try await whenCancelled(call) }
        }
    }

    func testCancellingATaskEndsItsWaitingCall() async throws {
        let client = try await newClient()
        let group = try await client.createGroup(name: "waiting")
        client.suspend()
        try await client.connectionUpdates().wait { $0 == .suspended }
        _ = try await client.sendText(conversation: group, text: "later")

        let calls: [@Sendable () async throws -> Void] = [
            { try await client.waitUntilOnline() },
            { try await client.waitUntilSent() },
            { try await client.setPushToken(provider: "log", token: "00ff") },
        ]
        for call in calls {
            let waiting = Task { try await call() }
            let queued = try await client.queuedMessages()
            XCTAssertEqual(queued.map(\.status), [.queued])
            waiting.cancel()
            try await assertCancelled { try await waiting.value }
        }

        // The client and its queue are unharmed.
        client.resume()
        try await client.waitUntilSent()
        try await client.timelineUpdates(conversation: group).wait { $0.messages.last?.status == .sent }
    }

    func testCancelledTransfersThrowAndLeaveNoFile() async throws {
        let client = try await newClient()
        let (picture, copy) = (temporaryFile(), temporaryFile())
        try Data(repeating: 7, count: 200_000).write(to: picture)
        let upload = { @Sendable in try await client.uploadAvatar(path: picture.path, contentType: "image/png") }
        try await assertCancelled { try await whenCancelled(upload) }

        let media = try await upload()
        try await assertCancelled { try await whenCancelled { try await client.download(media: media, to: copy) } }
        XCTAssertFalse(FileManager.default.fileExists(atPath: copy.path))

        // Without a cancelled task, the library's own error stays.
        let progress = try client.downloadUpdates(media: media, to: copy)
        progress.cancel()
        let error = try await failure { for try await _ in progress {} }
        guard case SkeinError.Cancelled = error else { return XCTFail("\(error)") }
    }
}
