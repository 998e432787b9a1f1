"""The file in which jobs note what they do."""

import os
import time


def note(*words):
    with open("notes", "a") as file:
        file.write(" ".join(map(str, words)) + "\n")


def wait_for_file(name):
    while not os.path.exists(name):
        time.sleep(0.05)
