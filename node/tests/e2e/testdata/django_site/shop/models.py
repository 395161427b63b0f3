from django.db import models


class Note(models.Model):
    key = models.TextField()
    text = models.TextField()
