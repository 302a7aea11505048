import { expect, test } from "./support/fixtures.ts";
import type { User } from "./support/user.ts";

const MESSAGES = 100_000;
const BATCH = 250;
/** How many messages the test scrolls past in each direction. `SCROLL_MESSAGES=99000` covers nearly all of them. */
const SCROLLED = Number(process.env.SCROLL_MESSAGES ?? 1_500);

test.use({ settings: { "abuse.user_messages": "off" } });

/** The texts have different lengths, so the rows have different heights. */
function makeText(number: number): string {
  return `message ${number}.` + " And so on, and so forth.".repeat(number % 7 === 0 ? 6 : 0);
}

test("a chat of 100,000 messages scrolls without jumps or gaps, in a bounded page", async ({ server, signIn }) => {
  test.setTimeout(240_000 + SCROLLED * 20);
  const aliceApi = await server.signIn("alice");
  const conversation = await aliceApi.openDirect("bob");
  for (let first = 1; first <= MESSAGES; first += BATCH) {
    await aliceApi.send(conversation, ...Array.from({ length: BATCH }, (_, index) => makeText(first + index)));
  }
  const bob = await signIn("bob");

  await test.step("it opens at the first unread message", async () => {
    await expect(bob.chatRow("alice")).toHaveAccessibleName(/100,000 unread messages/);
    await bob.openChat("alice");
    await expect(bob.message(makeText(1))).toBeInViewport();
  });

  await test.step("scrolling down", () => scrollAndCheck(bob, { from: 1, to: SCROLLED }));

  await test.step("the button goes to the newest message", async () => {
    await bob.button("Go to the latest message").click();
    await expect(bob.message(makeText(MESSAGES))).toBeInViewport();
    await expect(bob.page).toHaveTitle("Skein");
  });

  await test.step("scrolling up", () => scrollAndCheck(bob, { from: MESSAGES, to: MESSAGES - SCROLLED }));

  await test.step("a search goes to the middle, and a new message does not move it", async () => {
    await bob.button("Search in this chat").click();
    await bob.page.keyboard.type("message 80001.");
    await bob.button("Search older messages").click();
    await bob.button(/message 80001\./).click();
    await expect(bob.message(makeText(80_001))).toBeInViewport();
    const position = await bob.message(makeText(80_001)).boundingBox();
    await aliceApi.send(conversation, "one more");
    await expect(bob.chatRow("alice")).toHaveAccessibleName(/one more 1 unread message/);
    expect(await bob.message(makeText(80_001)).boundingBox()).toEqual(position);
  });

  await test.step("Home and End go to the ends", async () => {
    await bob.timeline.press("Home");
    await expect(bob.message(makeText(1))).toBeInViewport();
    await bob.timeline.press("End");
    await expect(bob.message("one more")).toBeInViewport();
  });
});

test("a flood of messages is followed at the bottom, and leaves a reader above in peace", async ({
  server,
  signIn,
}) => {
  const [aliceApi, bob] = await Promise.all([server.signIn("alice"), signIn("bob")]);
  const conversation = await aliceApi.openDirect("bob");
  const sendRange = (first: number) =>
    aliceApi.send(conversation, ...Array.from({ length: BATCH }, (_, index) => makeText(first + index)));
  await aliceApi.send(conversation, "hello");
  await bob.openChat("alice");
  await expect(bob.texts).toHaveText(["hello"]);
  await sendRange(1);
  await expect(bob.message(makeText(BATCH))).toBeInViewport();

  await bob.message(makeText(150)).scrollIntoViewIfNeeded();
  await expect(bob.button("Go to the latest message")).toBeVisible();
  const position = await bob.message(makeText(150)).boundingBox();
  await sendRange(BATCH + 1);
  await expect(bob.chatRow("alice")).toContainText(makeText(2 * BATCH));
  expect(await bob.message(makeText(150)).boundingBox()).toEqual(position);

  await bob.send("done reading");
  await expect(bob.mark("done reading")).toHaveAccessibleName("Sent");
  await expect(bob.message("done reading")).toBeInViewport();
});

/** Scrolls two screens per frame, and checks after every frame that only the scrolling has moved the messages. */
async function scrollAndCheck(user: User, range: { from: number; to: number }): Promise<void> {
  const seen = await user.timeline.evaluate(async (timeline, { from, to }) => {
    const direction = Math.sign(to - from);
    const readNumber = (row: Element) => Number(/message (\d+)\./.exec(row.textContent)![1]);
    const seen = { rowsMax: 0, gaps: 0, jumpMaxPx: 0 };
    for (let number = from; (to - number) * direction > 0;) {
      timeline.scrollBy(0, direction * 2 * timeline.clientHeight);
      const rows = [...timeline.querySelectorAll("article")];
      const middle = timeline.getBoundingClientRect().top + timeline.clientHeight / 2;
      const row = rows.find((row) => row.getBoundingClientRect().bottom > middle)!;
      const before = row.getBoundingClientRect().bottom;
      await new Promise((resolve) => requestAnimationFrame(() => setTimeout(resolve)));
      seen.jumpMaxPx = Math.max(seen.jumpMaxPx, Math.abs(row.getBoundingClientRect().bottom - before));
      seen.rowsMax = Math.max(seen.rowsMax, rows.length);
      seen.gaps += rows.filter((row, index) => readNumber(row) !== readNumber(rows[0]!) + index).length;
      number = readNumber(row);
    }
    return seen;
  }, range);
  expect(seen.gaps).toBe(0);
  expect(seen.jumpMaxPx).toBeLessThan(0.1);
  expect(seen.rowsMax).toBeLessThanOrEqual(240);
}
