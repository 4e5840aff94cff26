from django.db import models


class Order(models.Model):
    number = models.IntegerField(primary_key=True)


class Invoice(models.Model):
    number = models.AutoField(primary_key=True)
    order = models.ForeignKey(Order, models.PROTECT)
    currency = models.CharField(max_length=3, default="EUR")
