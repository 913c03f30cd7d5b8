"""Tests the batch APIs with the OpenAI and Anthropic SDKs, validating strictly. Arguments: the node addresses."""

import json
import sys
import threading
import time
import unittest
import urllib.error
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import anthropic
import openai

FIRST, SECOND, *_ = sys.argv[1:]
STRICT = {"api_key": "unused", "max_retries": 0, "_strict_response_validation": True}
CHAT = "/v1/chat/completions"
HOUR = {"anchor": "created_at", "seconds": 3600}
# Parsing and serializing would change the key order and each value.
RAW = r'{"z":18446744073709551617,"a":1.10,"m":"\u00e9"}'
# Five megabytes in base64.
IMAGE = "QUJD" * (5 * 2**20 // 3)
COMPLETION = {
    "choices": [{"message": {"content": "Hi"}, "finish_reason": "stop"}],
    "usage": {
        "prompt_tokens": 10,
        "prompt_tokens_details": {"cached_tokens": 4},
        "completion_tokens": 5,
        "completion_tokens_details": {"reasoning_tokens": 3},
    },
}
MESSAGE = {
    "id": "msg_1",
    "type": "message",
    "role": "assistant",
    "model": "m",
    "content": [{"type": "text", "text": "Hi"}],
    "stop_reason": "end_turn",
    "usage": {"input_tokens": 10, "output_tokens": 5},
}
REJECTION = {"type": "error", "error": {"type": "invalid_request_error", "message": "rejected"}}

# The path, headers and body of each provider call.
calls = []


class Provider(BaseHTTPRequestHandler):
    """Responds with indented JSON. The prompts `reject` and `html` fail."""

    def do_POST(self):
        body = self.rfile.read(int(self.headers["content-length"])).decode()
        calls.append((self.path, self.headers, body))
        status, document = 200, MESSAGE if self.path.endswith("/messages") else COMPLETION
        if '"reject"' in body:
            status, document = 400, REJECTION
        text = json.dumps({**document, "raw": "RAW"}, indent=2).replace('"RAW"', RAW)
        if '"html"' in body:
            status, text = 400, "<html>\n</html>"
        self.send_response(status)
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *_):
        pass


def http(path, body=None):
    data = None if body is None else json.dumps(body).replace('"RAW"', RAW).encode()
    call = urllib.request.Request(FIRST + path, data, {"content-type": "application/json"})  # noqa: S310
    with urllib.request.urlopen(call) as response:  # noqa: S310 - the URL is a local node's
        return response.read().decode()


def wait(get, is_done):
    for _ in range(1800):
        value = get()
        if is_done(value):
            return value
        time.sleep(0.05)
    raise AssertionError(f"timed out: {value}")


def queue(name):
    return {"x-tollgate-queue": name}


def line(number, text="Hello", **fields):
    body = {"model": "gpt/m", "messages": [{"role": "user", "content": text}]}
    return {"custom_id": str(number), "method": "POST", "url": CHAT, "body": body, **fields}


def jsonl(lines):
    return "".join(json.dumps(line, ensure_ascii=False) + "\n" for line in lines).replace('"RAW"', RAW)


def request(number, text="Hello", **params):
    params = {"model": "claude/m", "max_tokens": 100, "messages": [{"role": "user", "content": text}], **params}
    return {"custom_id": str(number), "params": params}


class OpenAi(unittest.TestCase):
    client = openai.OpenAI(base_url=f"{FIRST}/openai/v1", **STRICT)
    elsewhere = openai.OpenAI(base_url=f"{SECOND}/openai/v1", **STRICT)

    def upload(self, lines, **options):
        data = lines if isinstance(lines, bytes) else jsonl(lines).encode()
        return self.client.files.create(file=("in.jsonl", data), purpose="batch", **options)

    def create(self, lines, endpoint=CHAT, **options):
        file = self.upload(lines).id
        return self.client.batches.create(input_file_id=file, endpoint=endpoint, completion_window="24h", **options)

    def ended(self, batch, status="completed"):
        assert not batch.errors, batch
        return wait(lambda: self.elsewhere.batches.retrieve(batch.id), lambda batch: batch.status == status)

    def lines(self, file):
        content = self.client.files.content(file).content
        self.assertEqual(self.client.files.retrieve(file).bytes, len(content))
        return [json.loads(line) for line in content.splitlines()]

    def listed(self, **options):
        return [file.id for file in self.client.files.list(**options)]

    def assert_gone(self, file):
        for method in [self.elsewhere.files.retrieve, self.elsewhere.files.content, self.elsewhere.files.delete]:
            self.assertRaises(openai.NotFoundError, method, file)
        self.assertNotIn(file, self.listed())

    def test_results_usage_and_deletion(self):
        batch = self.ended(self.create([line(0), line(1), line(2, "reject"), line(3, "html")], metadata={"of": "test"}))
        self.assertEqual((batch.model, batch.metadata, batch.outcome), ("gpt/m", {"of": "test"}, "partial"))
        self.assertEqual(batch.request_counts.to_dict(), {"total": 4, "completed": 2, "failed": 2})
        self.assertEqual(batch.usage.input_tokens_details.cached_tokens, 8)
        self.assertEqual(batch.usage.output_tokens_details.reasoning_tokens, 6)
        self.assertEqual([line["custom_id"] for line in self.lines(batch.output_file_id)], ["0", "1"])
        output = self.client.files.retrieve(batch.output_file_id)
        self.assertEqual(output.expires_at - output.created_at, 30 * 86400)
        self.assertEqual(self.client.batches.cancel(batch.id).status, "completed")

        assert self.client.files.delete(output.id).deleted
        self.assert_gone(output.id)
        errors = [line["response"]["body"]["error"]["type"] for line in self.lines(batch.error_file_id)]
        self.assertEqual(errors, ["invalid_request_error"] * 2)
        self.client.files.delete(batch.error_file_id)
        self.assertRaisesRegex(urllib.error.HTTPError, "410", http, f"/v1/batches/{batch.id}/results")
        self.assertEqual(self.client.batches.retrieve(batch.id), batch)

    def test_json_headers_and_a_large_image_pass_unchanged(self):
        sent = line(0, [{"type": "image_url", "image_url": {"url": f"data:image/png;base64,{IMAGE}"}}])
        sent["body"]["raw"] = "RAW"
        batch = self.ended(self.create([sent], extra_headers={"OpenAI-Project": "p"}))
        _, headers, body = calls[-1]
        self.assertEqual((RAW in body, IMAGE in body, headers["openai-project"]), (True, True, "p"))
        self.assertIn(RAW, self.client.files.content(batch.output_file_id).text)

    def test_every_endpoint_reaches_the_provider(self):
        paths = ["responses", "embeddings", "completions", "moderations", "images/generations", "images/edits"]
        urls, body = [f"/v1/{path}" for path in paths], {"model": "gpt/m", "input": "a", "prompt": "a"}
        for batch in [self.create([line(0, url=url, body=body)], url) for url in urls]:
            self.assertEqual(self.ended(batch).request_counts.completed, 1, batch.endpoint)
        self.assertCountEqual([path for path, _, _ in calls[-len(urls) :]], urls)

    def test_files_are_stored_as_sent_and_decoded_for_the_batch(self):
        text = "\n" + jsonl([line("café"), line(0, custom_id=7)])
        variants = [("utf-8-sig", "\r\n", None), ("utf-16", "\r\n", None), ("cp1252", "\r", "windows-1252")]
        for codec, end, encoding in variants:
            data = text.replace("\n", end).encode(codec)
            batch = self.create(data, extra_body={"encoding": encoding})
            self.assertEqual(self.client.files.content(batch.input_file_id).content, data)
            ids = [line["custom_id"] for line in self.lines(self.ended(batch).output_file_id)]
            self.assertEqual(ids, ["café", "7"])

        (error,) = self.create(text.encode("cp1252")).errors.data
        self.assertEqual((error.line, error.code), (2, "invalid_file_format"))
        self.assertIn("`encoding`", error.message)

    def test_invalid_lines_fail_the_batch_in_every_api(self):
        cases = [
            (line(0), "duplicate_custom_id", "custom_id"),
            (line(""), "missing_required_parameter", "custom_id"),
            (line(1, url=None), "missing_required_parameter", "url"),
            (line(2, body=None), "missing_required_parameter", "body"),
            (line(3, body={}), "missing_required_parameter", "body.model"),
            (line(4, body={"model": "unknown"}), "model_not_found", "body.model"),
            (line(5, url="/v1/embeddings"), "invalid_url", "url"),
            (line(6, method="GET"), "invalid_value", "method"),
            (line(7, extra=1), "unknown_parameter", "extra"),
            (line(8, body=1), "invalid_type", None),
            ("text", "invalid_json_line", None),
        ]
        batch = self.create([line(0)] + [case[0] for case in cases])
        expected = [(number, code, param) for number, (_, code, param) in enumerate(cases, 2)]
        self.assertEqual([(error.line, error.code, error.param) for error in batch.errors.data], expected)
        self.assertEqual((batch.status, batch.failed_at, batch.output_file_id), ("failed", batch.created_at, None))
        native = wait(lambda: json.loads(http(f"/v1/batches/{batch.id}")), lambda batch: batch.get("outcome"))
        self.assertEqual((native["status"], native["outcome"]), ("failed", "failed"))
        self.assertIn("custom_id", native["stop_reason"])

    def test_invalid_files_fail_the_batch(self):
        for data, code in [
            (b"", "empty_file"),
            (b"\xef\xbb\xbf\r\n", "empty_file"),
            (b'{"custom_id":', "invalid_json_line"),
            (b"\x1f\x8b\x08\x00\x00\x00\x00\x00", "invalid_file_format"),
            (b"{}\n" * 101, "too_many_errors"),
        ]:
            self.assertEqual(self.create(data).errors.data[-1].code, code)

    def test_invalid_parameters_are_named(self):
        for param, call in [
            ("output_expires_after.seconds", lambda: self.create([], output_expires_after={**HOUR, "seconds": 1})),
            ("output_expires_after.anchor", lambda: self.create([], output_expires_after={**HOUR, "anchor": "now"})),
            ("metadata", lambda: self.create([], metadata={"a": "a" * 65_536})),
            ("extra", lambda: self.create([], extra_body={"extra": 1})),
            ("encoding", lambda: self.create([], extra_body={"encoding": "klingon"})),
            ("endpoint", lambda: self.create([], "/v1/videos")),
            ("expires_after[anchor]", lambda: self.upload([], expires_after={**HOUR, "anchor": "now"})),
            ("extra", lambda: self.upload([], extra_body={"extra": 1})),
            ("limit", lambda: self.client.batches.list(limit=101)),
            ("order", lambda: self.listed(order="up")),
        ]:
            with self.subTest(param):
                with self.assertRaises(openai.BadRequestError) as caught:
                    call()
                self.assertEqual(caught.exception.param, param)

    def test_cancelled_requests_are_in_the_error_file(self):
        batch = self.create([line(0), line(1)], extra_headers=queue("paused"))
        batch = self.ended(self.client.batches.cancel(batch.id), "cancelled")
        assert batch.cancelled_at >= batch.cancelling_at >= batch.created_at, batch
        errors = [(line["response"], line["error"]["code"]) for line in self.lines(batch.error_file_id)]
        self.assertEqual((errors, batch.request_counts.failed), ([(None, "batch_cancelled")] * 2, 2))
        self.assertEqual(self.client.batches.cancel(batch.id), batch)

    def test_output_expires_after_overrides_the_queue(self):
        kept = self.ended(self.create([line(0)], extra_headers=queue("brief"), output_expires_after=HOUR))
        expired = self.ended(self.create([line(0)], extra_headers=queue("brief")))
        wait(self.listed, lambda files: expired.output_file_id not in files)
        self.assert_gone(expired.output_file_id)
        for file in [self.client.files.retrieve(kept.output_file_id), self.upload([], expires_after=HOUR)]:
            self.assertEqual(file.expires_at - file.created_at, 3600)

    def test_a_repeated_idempotency_key_returns_the_same_batch(self):
        options = {"endpoint": CHAT, "completion_window": "24h", "extra_headers": {"Idempotency-Key": "k"}}
        file = self.upload([line(0)]).id
        first, second = [self.client.batches.create(input_file_id=file, **options) for _ in range(2)]
        self.assertEqual(self.ended(first).id, second.id)

    def test_all_lists_paginate_even_while_files_are_deleted(self):
        older, newer = [self.ended(self.create([line(0), line(1, "reject")])) for _ in range(2)]
        self.assertEqual([batch.id for batch in self.client.batches.list(limit=1)][:2], [newer.id, older.id])
        self.assertEqual(self.listed(purpose="batch")[:2], [newer.input_file_id, older.input_file_id])
        self.assertEqual(self.listed(purpose="batch_output")[:2], [newer.output_file_id, newer.error_file_id])
        files = self.listed()
        self.assertEqual(self.listed(order="asc", limit=2), files[::-1])
        self.assertEqual([self.client.files.delete(file.id).id for file in self.client.files.list(limit=1)], files)
        self.assertEqual(self.listed(), [])

    def test_azure_paths_have_no_version(self):
        self.client = openai.AzureOpenAI(azure_endpoint=FIRST, api_version="2024-10-21", **STRICT)
        batch = self.ended(self.create([line(0), line(1, url="/chat/completions")], "/chat/completions"))
        self.assertEqual(len(self.lines(batch.output_file_id)), 2)
        self.assertIn(batch, list(self.client.batches.list()))
        self.assertIn(batch.output_file_id, self.listed())
        assert self.client.files.delete(batch.output_file_id).deleted


class Anthropic(unittest.TestCase):
    batches = anthropic.Anthropic(base_url=f"{SECOND}/anthropic", **STRICT).messages.batches
    beta = anthropic.Anthropic(base_url=f"{FIRST}/anthropic", **STRICT).beta.messages.batches

    def results(self, batch_id):
        wait(lambda: self.beta.retrieve(batch_id), lambda batch: batch.processing_status == "ended")
        entries = list(self.batches.results(batch_id))
        # The SDK does not validate streamed lines.
        return [type(entry).model_validate(entry.to_dict()).result for entry in entries]

    def test_results_and_json_pass_unchanged(self):
        requests = [request(0, raw="RAW"), request(1, "reject"), {**request(2, "html"), "custom_id": 2}]
        batch_id = json.loads(http("/anthropic/v1/messages/batches", {"requests": requests}))["id"]
        succeeded, rejected, html = self.results(batch_id)
        self.assertEqual(succeeded.message.content[0].text, "Hi")
        self.assertEqual((rejected.error.error.message, html.error.error.type), ("rejected", "invalid_request_error"))
        batch = self.batches.retrieve(batch_id)
        self.assertEqual((batch.request_counts.succeeded, batch.request_counts.errored), (1, 2))
        assert any(RAW in body for _, _, body in calls[-3:])
        self.assertEqual(http(f"/anthropic{batch.results_url}").count(RAW), 2)

    def test_headers_and_a_large_image_reach_the_provider(self):
        image = {"type": "image", "source": {"type": "base64", "media_type": "image/png", "data": IMAGE}}
        sent = {"anthropic-user-profile-id": "u", "anthropic-workspace-id": "w"}
        self.results(self.beta.create(requests=[request(0, [image])], betas=["a", "b"], extra_headers=sent).id)
        _, headers, body = calls[-1]
        self.assertEqual({name: headers[name] for name in sent}, sent)
        self.assertEqual((headers["anthropic-beta"].split(",")[:2], IMAGE in body), (["a", "b"], True))

    def test_listing_cancellation_and_deletion(self):
        older, newer = [self.batches.create(requests=[request(0)], extra_headers=queue("paused")).id for _ in range(2)]
        self.assertEqual([batch.id for batch in self.beta.list(limit=1)][:2], [newer, older])
        self.assertEqual([batch.id for batch in self.batches.list(before_id=older)], [newer])
        self.assertRaises(anthropic.BadRequestError, self.batches.delete, older)
        assert self.beta.cancel(older).cancel_initiated_at
        self.assertEqual([result.type for result in self.results(older)], ["canceled"])
        self.assertEqual(self.beta.delete(older).type, "message_batch_deleted")
        self.assertRaises(anthropic.NotFoundError, self.batches.retrieve, older)
        self.assertEqual([batch.id for batch in self.batches.list(before_id=older)], [newer])

    def test_an_archived_batch_has_no_results(self):
        batch = self.batches.create(requests=[request(0)], extra_headers=queue("brief"))
        wait(lambda: self.batches.retrieve(batch.id), lambda batch: batch.archived_at)
        self.assertRaisesRegex(anthropic.NotFoundError, "archived", self.batches.results, batch.id)

    def test_invalid_fields_are_named(self):
        for field, requests, extra in [
            ("requests", [], {}),
            (r"requests\[1\].custom_id", [request(0), request(0)], {}),
            (r"requests\[0\].params.model", [request(0, model="unknown")], {}),
            ("extra", [{**request(0), "extra": 1}], {}),
            ("extra", [request(0)], {"extra": 1}),
        ]:
            with self.subTest(field), self.assertRaisesRegex(anthropic.BadRequestError, field):
                self.batches.create(requests=requests, extra_body=extra)


def main():
    provider = ThreadingHTTPServer(("127.0.0.1", 0), Provider)
    threading.Thread(target=provider.serve_forever, daemon=True).start()
    url = f"http://127.0.0.1:{provider.server_port}"
    http("/v1/providers", {"id": "gpt", "kind": "openai_compatible", "base_url": f"{url}/v1"})
    http("/v1/providers", {"id": "claude", "kind": "anthropic", "base_url": url})
    # With several providers of each format, a model without a provider is ambiguous.
    http("/v1/providers", {"id": "gpt2", "kind": "openai_compatible", "base_url": f"{url}/v1"})
    http("/v1/providers", {"id": "claude2", "kind": "anthropic", "base_url": url})
    http("/v1/queues", {"name": "brief", "keep_results_hours": 0})
    http("/v1/queues", {"name": "paused"})
    http("/v1/queues/paused/pause", {})
    unittest.main(argv=sys.argv[:1], failfast=True)


if __name__ == "__main__":
    main()
