// The signalling of calls.

import Skein
import XCTest

final class CallTests: XCTestCase {
    func testACallRingsCarriesASignalAndEndsAsAMessage() async throws {
        let (ada, lin) = (try await newClient(), try await newClient())
        let chat = try await ada.openDirect(user: XCTUnwrap(lin.userId()))
        let seq = try await ada.startCall(conversation: chat, video: true).seq
        try ada.sendCallSignal(conversation: chat, seq: seq, data: "offer")

        let events = lin.callEventUpdates()
        let first = try await events.wait { _ in true }
        guard case .changed(let ring) = first else { return XCTFail("\(first)") }
        XCTAssertEqual(ring.seq, seq)
        XCTAssert(ring.shouldRing)
        let answered = try await lin.answerCall(conversation: chat, seq: seq)
        XCTAssert(answered.isHere)
        let offer = ChatCallEvent.signalReceived(conversation: chat, seq: seq, data: "offer")
        try await events.wait { $0 == offer }

        let ended = try await ada.endCall(conversation: chat, seq: seq)
        let expected = MessageCall(state: .ended, video: true, lengthMs: ended.lengthMs)
        let timeline = try await lin.timelineUpdates(conversation: chat).wait { $0.messages.last?.call == expected }
        XCTAssertEqual(timeline.messages.last?.seq, seq)
    }
}
