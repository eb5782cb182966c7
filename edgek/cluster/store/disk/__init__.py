"""The on-disk store: the writer, Secret encryption, the redo journal and LMDB."""
