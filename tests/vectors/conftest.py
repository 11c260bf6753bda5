"""A small real embedding model, from the model hub or its cache."""

import sys
from typing import Any

import numpy as np
import pytest

from pynori.vectors.embedder import Embed

MODEL = "Xenova/all-MiniLM-L6-v2"


@pytest.fixture(scope="session")
def model() -> Embed:
    if sys.version_info >= (3, 15):
        pytest.importorskip("onnxruntime", reason="NOT CHECKED: onnxruntime has no release for this Python")
    from huggingface_hub import hf_hub_download
    from onnxruntime import InferenceSession
    from tokenizers import Tokenizer

    try:
        words, weights = (hf_hub_download(MODEL, name) for name in ("tokenizer.json", "onnx/model.onnx"))
    except OSError as error:
        pytest.skip(f"NOT CHECKED: {MODEL} cannot be fetched: {error}")
    tokenizer = Tokenizer.from_file(words).compile()
    session = InferenceSession(weights)

    def vector(text: str) -> Any:
        ids = np.array([[id for id in tokenizer.encode(text).ids if id]])  # 0 is padding
        inputs = {"input_ids": ids, "attention_mask": np.ones_like(ids), "token_type_ids": np.zeros_like(ids)}
        return session.run(None, inputs)[0][0].mean(axis=0)

    return lambda texts: np.array([vector(each) for each in texts])
