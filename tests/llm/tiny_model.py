"""Writes a tiny Llama model with random weights for llama.cpp. Argument: the path of the GGUF file."""

import string
import sys

import gguf
import numpy as np

WIDTH = 64
HEADS = 2

VOCABULARY = {
    "<unk>": gguf.TokenType.UNKNOWN,
    "<s>": gguf.TokenType.CONTROL,
    "</s>": gguf.TokenType.CONTROL,
    **{f"<0x{byte:02X}>": gguf.TokenType.BYTE for byte in range(256)},
    **dict.fromkeys("\N{LOWER ONE EIGHTH BLOCK}" + string.ascii_letters, gguf.TokenType.NORMAL),
}

writer = gguf.GGUFWriter(sys.argv[1], "llama")
writer.add_context_length(4096)
writer.add_embedding_length(WIDTH)
writer.add_feed_forward_length(WIDTH)
writer.add_block_count(1)
writer.add_head_count(HEADS)
writer.add_layer_norm_rms_eps(1e-5)
writer.add_tokenizer_model("llama")
writer.add_token_list(list(VOCABULARY))
writer.add_token_types(list(VOCABULARY.values()))
writer.add_token_scores([0.0] * len(VOCABULARY))

random = np.random.default_rng(0)
for name in ["output_norm", "blk.0.attn_norm", "blk.0.ffn_norm"]:
    writer.add_tensor(f"{name}.weight", np.ones(WIDTH, np.float32))
for name in ["attn_q", "attn_k", "attn_v", "attn_output", "ffn_gate", "ffn_up", "ffn_down"]:
    writer.add_tensor(f"blk.0.{name}.weight", random.standard_normal((WIDTH, WIDTH), np.float32))
writer.add_tensor("token_embd.weight", random.standard_normal((len(VOCABULARY), WIDTH), np.float32))

# Only letters get a high score, so the output is valid text and never ends before `max_tokens`.
output = random.standard_normal((len(VOCABULARY), WIDTH), np.float32)
output[: -len(string.ascii_letters)] = 0
writer.add_tensor("output.weight", output)

writer.write_header_to_file()
writer.write_kv_data_to_file()
writer.write_tensors_to_file()
writer.close()
