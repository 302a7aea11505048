import type { Locator } from "@playwright/test";
import { expect, PHONE, test } from "./support/fixtures.ts";

test("Enter during IME composition does not send", async ({ server, signIn }) => {
  const alice = await signIn("alice");
  await alice.startChat("bob");
  await alice.composer.focus();
  const ime = await alice.page.context().newCDPSession(alice.page);

  await ime.send("Input.imeSetComposition", { text: "nihao", selectionStart: 5, selectionEnd: 5 });
  await ime.send("Input.dispatchKeyEvent", { type: "rawKeyDown", key: "Enter", windowsVirtualKeyCode: 13 });
  await expect(alice.composer).toHaveValue("nihao");
  await ime.send("Input.insertText", { text: "你好" });
  // Safari reports the confirming Enter after the composition has ended, with key code 229.
  await ime.send("Input.dispatchKeyEvent", { type: "rawKeyDown", key: "Enter", windowsVirtualKeyCode: 229 });
  await expect(alice.composer).toHaveValue("你好");

  await alice.page.keyboard.press("Enter");
  await expect(alice.mark("你好")).toHaveAccessibleName("Sent");
  const api = await server.signIn("bob");
  expect(await api.readTexts(await api.openDirect("alice"))).toEqual(["你好"]);
});

test("the keyboard alone signs in, writes, replies, edits and moves between chats", async ({ visit }) => {
  const alice = await visit();
  const { keyboard } = alice.page;
  const press = async (...keys: string[]) => {
    for (const key of keys) await keyboard.press(key);
  };
  async function tabTo(target: Locator, key = "Tab") {
    for (let presses = 0; presses < 20 && !(await target.evaluate((it) => it.matches(":focus"))); presses++) {
      await press(key);
    }
    await expect(target).toBeFocused();
  }

  await expect(alice.page.getByLabel("Username")).toBeFocused();
  await keyboard.type("alice");
  await press("Tab");
  await keyboard.type("alice-demo\n");
  await tabTo(alice.button("New chat"));
  await press("Enter");
  await expect(alice.dialog.getByLabel("Username")).toBeFocused();
  await press("Escape");
  await expect(alice.button("New chat")).toBeFocused();
  await press("Enter");
  await expect(alice.dialog.getByLabel("Username")).toBeFocused();
  await keyboard.type("bob\n");

  await expect(alice.composer).toBeFocused();
  await press("a", "Shift+Enter", "b", "Enter");
  await keyboard.type("secnd\n");
  await expect(alice.mark("secnd")).toHaveAccessibleName("Sent");
  expect(await alice.texts.allTextContents()).toEqual(["a\nb", "secnd"]);
  await press("ArrowUp", "ArrowLeft", "ArrowLeft", "o", "Enter");
  await expect(alice.message("second")).toContainText("edited");

  await tabTo(alice.timeline, "Shift+Tab");
  await press("ArrowUp", "ArrowUp");
  await expect(alice.message("a b")).toBeFocused();
  await press("Enter", "ArrowRight", "Enter");
  await expect(alice.message("a b").getByRole("button", { name: "❤️ 1" })).toBeVisible();
  await expect(alice.message("a b")).toBeFocused();
  await press("Enter");
  await tabTo(alice.page.getByRole("menuitem", { name: "Reply", exact: true }), "ArrowDown");
  await press("Enter");
  await expect(alice.composer).toBeFocused();
  await keyboard.type("a reply\n");
  await expect(alice.message("a reply").getByRole("button", { name: "You a b" })).toBeVisible();

  await tabTo(alice.button("Details"), "Shift+Tab");
  await press("Enter");
  await expect(alice.button("Close")).toBeFocused();
  await press("Escape");
  await expect(alice.button("Details")).toBeFocused();
  await press("Alt+ArrowDown");
  await expect(alice.header.getByRole("heading")).toHaveText("welcome");
  await expect(alice.composer).toBeFocused();
  await press("Control+k");
  await expect(alice.page.getByRole("searchbox")).toBeFocused();
  await keyboard.type("bob");
  await tabTo(alice.chatRow("bob"));
  await press("Enter");
  await expect(alice.header.getByRole("heading")).toHaveText("bob");
});

test("a phone shows one pane at a time, and sends with the button", async ({ signIn }) => {
  const alice = await signIn("alice", PHONE);
  await alice.chatRow("welcome").tap();
  await expect(alice.page.getByRole("navigation")).toBeHidden();
  await alice.composer.pressSequentially("two\nlines");
  await alice.button("Send").tap();
  await expect(alice.mark("two lines")).toHaveAccessibleName("Sent");
  await alice.message("two lines").getByText("two").tap();
  await expect(alice.button("Message actions")).toHaveCSS("opacity", "1");

  await alice.button("Details").tap();
  await expect(alice.composer).toBeHidden();
  await alice.page.goBack();
  await expect(alice.message("two lines")).toBeInViewport();
  await alice.button("Back").tap();
  await expect(alice.chatRow("welcome")).toContainText("You: two lines");
});

test("a phone's back gesture closes a dialog, and never opens a chat that the arrow has closed", async ({ signIn }) => {
  const alice = await signIn("alice", PHONE);
  const { page } = alice;
  await alice.openChat("welcome");
  await alice.button("Insert an emoji").tap();
  await expect(alice.dialog).toBeVisible();
  await page.goBack();
  await expect(alice.dialog).toBeHidden();

  await alice.openChat("welcome");
  await alice.button("Details").tap();
  await alice.button("Close").tap();
  await alice.button("Back").tap();
  await expect(page).not.toHaveURL(/#\/./);
  await page.goBack();
  await expect(page).toHaveURL("about:blank");
});
