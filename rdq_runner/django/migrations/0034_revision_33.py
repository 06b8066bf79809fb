from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0033_revision_32"),)
    operations = (InstallSchema(33),)
