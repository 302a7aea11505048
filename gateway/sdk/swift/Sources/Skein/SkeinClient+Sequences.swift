// The client's observers as sequences. All but the events begin with the current value, and skip values that a slow
// loop has missed.

extension SkeinClient {
    /// The conversation list. A page has up to 1,000 conversations.
    public func conversationUpdates(pageSize: Int32 = 100) throws -> LiveSequence<ConversationListObserver> {
        LiveSequence(try observeConversations(pageSize: pageSize), of: self)
    }

    /// A conversation's messages. A page has up to 200.
    public func timelineUpdates(conversation: String, pageSize: Int32 = 50) throws -> LiveSequence<TimelineObserver> {
        LiveSequence(try observeTimeline(conversation: conversation, pageSize: pageSize), of: self)
    }

    /// The message `root` and its replies.
    public func threadUpdates(
        conversation: String, root: Int64, pageSize: Int32 = 50
    ) throws -> LiveSequence<TimelineObserver> {
        LiveSequence(try observeThread(conversation: conversation, root: root, pageSize: pageSize), of: self)
    }

    /// The newest `limit` messages of a group, without joining it. Throws if the room is closed or the user is banned.
    public func roomUpdates(room: String, limit: Int32 = 200) throws -> LiveSequence<RoomObserver> {
        LiveSequence(try observeRoom(room: room, limit: limit), of: self)
    }

    /// Like `roomUpdates`, without an account. The sequence has a connection of its own.
    public static func guestRoomUpdates(
        options: GuestOptions, room: String, limit: Int32 = 200
    ) async throws -> LiveSequence<RoomObserver> {
        LiveSequence(try await RoomObserver.asGuest(options: options, room: room, limit: limit), of: nil)
    }

    /// The state of the connection. The last one is `closed`.
    public func connectionUpdates() -> LiveSequence<ConnectionObserver> {
        LiveSequence(observeConnection(), of: self)
    }

    /// The device's status for encryption, and the notices for the user.
    public func encryptionUpdates() -> LiveSequence<EncryptionObserver> {
        LiveSequence(observeEncryption(), of: self)
    }

    /// The user's friends, friend requests and blocked users.
    public func contactUpdates() -> LiveSequence<ContactsObserver> {
        LiveSequence(observeContacts(), of: self)
    }

    /// The first `limit` members of a group.
    public func memberUpdates(group: String, limit: Int32 = 500) throws -> LiveSequence<MembersObserver> {
        LiveSequence(try observeMembers(group: group, limit: limit), of: self)
    }

    /// The presence of friends, and of users with whom there is a 1:1 conversation.
    public func presenceUpdates(users: [String]) throws -> LiveSequence<PresenceObserver> {
        LiveSequence(try observePresence(users: users), of: self)
    }

    /// The signed-in user's profile.
    public func ownProfileUpdates() -> LiveSequence<ProfileObserver> {
        LiveSequence(observeOwnProfile(), of: self)
    }

    /// The events from this call on, even if the loop begins later. See also the option `keepsEarlyEvents`.
    public func eventUpdates() -> LiveSequence<EventStream> {
        LiveSequence(events(), of: self)
    }

    /// The rings, changes and signals of the user's calls. Events wait until they are read, and each goes to one
    /// sequence, so keep one for the whole app.
    public func callEventUpdates() -> LiveSequence<CallEventStream> {
        LiveSequence(callEvents(), of: self)
    }
}
