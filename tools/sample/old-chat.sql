-- A small chat database for docs/operations/migrate.md. Ann's password is "correct horse".

CREATE TABLE users (id INTEGER PRIMARY KEY, login TEXT, password TEXT);
CREATE TABLE rooms (id INTEGER PRIMARY KEY, title TEXT, is_direct BOOLEAN);
CREATE TABLE room_users (room_id INTEGER, user_id INTEGER, role TEXT);
CREATE TABLE messages (
    id INTEGER PRIMARY KEY, room_id INTEGER, user_id INTEGER, created TIMESTAMP, body TEXT, parent_id INTEGER, deleted BOOLEAN
);

INSERT INTO users VALUES
    (1, 'ann', '$2b$04$abcdefghijklmnopqrstuujydOTSfIH/d5oUHpsygqV5X9xJLQc6e'), (2, 'ben', NULL), (3, 'Zoë', NULL);
INSERT INTO rooms VALUES (1, 'Birds', FALSE), (2, NULL, TRUE);
INSERT INTO room_users VALUES (1, 1, 'member'), (1, 2, 'owner'), (1, 3, 'member'), (2, 1, NULL), (2, 2, NULL);
INSERT INTO messages VALUES
    (1, 1, 2, '2019-03-01 10:00:00', 'Geese, heading north!', NULL, FALSE),
    (2, 1, 3, '2019-03-01 10:01:00', 'That is called a "skein".

雁行 in Japanese.', 1, FALSE),
    (3, 2, 1, '2021-11-23 12:00:00', 'Lunch?', NULL, FALSE),
    (4, 2, 2, '2021-11-23 12:01:00', 'Wrong chat', NULL, TRUE);
