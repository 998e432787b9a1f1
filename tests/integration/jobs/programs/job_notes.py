"""The file in which jobs note what they do."""


def note(*words):
    with open("notes", "a") as file:
        file.write(" ".join(map(str, words)) + "\n")
