"""`rf.Features`: one definition of a model's features, for training and for serving.

A definition (`features`, `streams`) is split into parts that fit a state (`plan`), from which ordinary actors are
written (`*_code`). `training` runs the parts in this process. `deployment` puts them into a cluster, where an event
takes this way:

    NAME (puts all events in one order) -> NAME.part1, NAME.part2, ... (one actor for each key) -> NAME.answer

Only what takes or returns rows needs PyArrow and NumPy.
"""
